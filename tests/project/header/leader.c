/* Runs the leader of docs/c.md, which documents.rs inserts below, and kills its server. Prints the milliseconds that it had for stopping. */
#define _POSIX_C_SOURCE 200809L
#include <stdio.h>
#include <stdlib.h>

#include <redlock.h>

static int has_stopped;
static int64_t left_ms;

static int is_running(void) { return !has_stopped; }

static void start_scheduler(void)
{
    if (system("redis-cli -u $REDIS_URL SHUTDOWN NOSAVE") != 0)
        exit(2);
}

/* A macro, so that it can see the example's lease. */
#define stop_scheduler() (has_stopped = 1, left_ms = redlock_lease_remaining_ms(lease))

/* the example */

int main(void)
{
    redlock_t *rl = NULL;
    const int has_failed = redlock_new_from_environment(NULL, &rl, NULL) || lead(rl);

    redlock_free(rl);
    printf("%ld", (long)left_ms);
    return has_failed;
}
