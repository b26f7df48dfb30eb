/* Runs the leader thread of docs/c.md, which documents.rs inserts below. The first byte of input begins the shutdown, and the
 * second one lets the scheduler stop. */
#define _POSIX_C_SOURCE 200809L
#include <pthread.h>
#include <stdio.h>

#include <redlock.h>

static void serve(void) { getchar(); }
static void start_scheduler(void) { puts("started"); }

/* A macro, so that it can see the example's lease. */
#define stop_scheduler() (puts("stopping"), getchar(), puts(redlock_lease_check(lease, NULL) == REDLOCK_OK ? "stopped" : "lost"))

/* the example */

int main(void)
{
    redlock_t *rl = NULL;
    int has_failed;

    setbuf(stdout, NULL);
    has_failed = redlock_new_from_environment(NULL, &rl, NULL) || serve_and_lead(rl);
    redlock_free(rl);
    return has_failed;
}
