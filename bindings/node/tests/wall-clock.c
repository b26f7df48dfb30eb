// For LD_PRELOAD: the wall clock of this process is ahead by as many seconds as the symbolic link $WALL_CLOCK_AHEAD says.
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *time)
{
    char ahead[32] = "";
    int result = (int)syscall(SYS_clock_gettime, clock, time);

    if (clock == CLOCK_REALTIME && readlink(getenv("WALL_CLOCK_AHEAD"), ahead, sizeof ahead - 1) > 0)
        time->tv_sec += atol(ahead);
    return result;
}

int gettimeofday(struct timeval *time, void *zone)
{
    struct timespec exact;

    (void)zone;
    clock_gettime(CLOCK_REALTIME, &exact);
    *time = (struct timeval){ exact.tv_sec, exact.tv_nsec / 1000 };
    return 0;
}
