/* The C contestants of benches/languages, which describes the protocol. */
#include <err.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "../measure.h"
#include "contestant.h"

struct caller {
    pthread_t thread;
    unsigned number;
    char name[96];
    double until;
    unsigned long locks;
};

static double now(void)
{
    return (double)now_ns() / 1e9;
}

static void *call(void *argument)
{
    struct caller *caller = argument;
    do {
        contestant_lock(caller->number, caller->name);
        sched_yield();
        contestant_unlock(caller->number, caller->name);
        caller->locks++;
    } while (now() < caller->until);
    return NULL;
}

static void lock_freely(const char *prefix, unsigned count, double seconds)
{
    struct caller callers[CALLERS_MAX];
    unsigned long locks = 0;
    double begun = now();
    for (unsigned i = 0; i < count; i++) {
        callers[i] = (struct caller){.number = i, .until = begun + seconds};
        snprintf(callers[i].name, sizeof callers[i].name, "%s/%u", prefix, i);
        if (pthread_create(&callers[i].thread, NULL, call, &callers[i]) != 0)
            errx(1, "cannot start a thread");
    }
    for (unsigned i = 0; i < count; i++) {
        pthread_join(callers[i].thread, NULL);
        locks += callers[i].locks;
    }
    printf("%lu %f\n", locks, now() - begun);
}

static void contend(const char *name, useconds_t pause_us, double seconds)
{
    double begun = now();
    do {
        double asked = now();
        contestant_lock(0, name);
        double got = now();
        usleep(pause_us);
        contestant_unlock(0, name);
        printf("%f %f ", asked - begun, got - begun);
        usleep(pause_us);
    } while (now() - begun < seconds);
    printf("\n");
}

int main(void)
{
    /* Large enough for a whole answer, so that a round never waits for its reader. */
    static char output[1 << 22];
    char kind[16], name[64];
    double number, seconds;

    setvbuf(stdout, output, _IOLBF, sizeof output);
    contestant_open();
    while (scanf("%15s %63s %lf %lf", kind, name, &number, &seconds) == 4) {
        if (strcmp(kind, "free") == 0 && number >= 1 && number <= CALLERS_MAX)
            lock_freely(name, (unsigned)number, seconds);
        else if (strcmp(kind, "contended") == 0)
            contend(name, (useconds_t)(1e6 * number), seconds);
        else
            errx(2, "unsupported request: %s %s %g", kind, name, number);
    }
    return 0;
}
