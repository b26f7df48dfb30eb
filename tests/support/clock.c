/* Preloaded into a program: its wall clock is CLOCK_AHEAD_MS milliseconds ahead and runs CLOCK_PPM millionths too fast.
 * If CLOCK_WRONG_AFTER names a file, the clock is right until that file exists.
 * (libfaketime does the same, but not in programs that use jemalloc, as Redis does.) */
#define _GNU_SOURCE
#include <stdint.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND_NS INT64_C(1000000000)

static int64_t start_ns, ahead_ns, ppm;
static const char *trigger_file;

static int64_t real_ns(void)
{
    struct timespec now = { 0, 0 };

    syscall(SYS_clock_gettime, CLOCK_REALTIME, &now);
    return now.tv_sec * SECOND_NS + now.tv_nsec;
}

static int64_t number(const char *name)
{
    const char *text = getenv(name);

    return text == NULL ? 0 : atoll(text);
}

__attribute__((constructor)) static void begin(void)
{
    start_ns = real_ns();
    ahead_ns = number("CLOCK_AHEAD_MS") * 1000000;
    ppm = number("CLOCK_PPM");
    trigger_file = getenv("CLOCK_WRONG_AFTER");
}

/* Lets the program set its own clock forward. */
void step_clock(int seconds)
{
    ahead_ns += seconds * SECOND_NS;
}

static int64_t wrong_ns(void)
{
    int64_t now_ns = real_ns();

    if (trigger_file != NULL && access(trigger_file, F_OK) != 0)
        return now_ns;
    return now_ns + ahead_ns + (now_ns - start_ns) / 1000000 * ppm;
}

int clock_gettime(clockid_t clock, struct timespec *now)
{
    int64_t ns;

    if (clock != CLOCK_REALTIME)
        return (int)syscall(SYS_clock_gettime, clock, now);
    ns = wrong_ns();
    now->tv_sec = ns / SECOND_NS;
    now->tv_nsec = ns % SECOND_NS;
    return 0;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone)
{
    int64_t ns = wrong_ns();

    (void)zone;
    now->tv_sec = ns / SECOND_NS;
    now->tv_usec = ns % SECOND_NS / 1000;
    return 0;
}

time_t time(time_t *out)
{
    time_t now = wrong_ns() / SECOND_NS;

    if (out != NULL)
        *out = now;
    return now;
}
