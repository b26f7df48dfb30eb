/* Work that takes longer than the ttl: the program extends the lock between steps, and stops if the lock is lost.
 *
 *     cc -std=c99 extend.c -o extend $(pkg-config --cflags --libs redlock)
 *     ./extend redis://127.0.0.1:7001 redis://127.0.0.1:7002 redis://127.0.0.1:7003 */
#define _POSIX_C_SOURCE 200809L
#include "example.h"

#include <time.h>

#define TTL_MS 1000
#define STEPS 10
/* The longest duration of a step. Each step must end before the lock does. */
#define STEP_MS 300

static void step(int number, const redlock_lease_t *lease)
{
    struct timespec pause = { 0, STEP_MS * 1000L * 1000L };

    printf("step %d, %" PRId64 " ms left\n", number, redlock_lease_remaining_ms(lease));
    nanosleep(&pause, NULL);
}

/* Returns whether there is time for one more step. Extends the lock if necessary. */
static int has_time(const redlock_lease_t *lease)
{
    redlock_error_t *error = NULL;

    if (redlock_lease_remaining_ms(lease) > 2 * STEP_MS)
        return 1;
    if (redlock_extend(lease, TTL_MS, &error) != REDLOCK_OK)
        example_complain("extend", error);
    /* A failed extension does not shorten the lock: the remaining time may be enough. */
    return redlock_lease_remaining_ms(lease) > STEP_MS;
}

int main(int argc, char **argv)
{
    redlock_t *rl = example_connect(example_nodes(argc > 0 ? argv + 1 : argv));
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;
    int done = 0, result = 1;

    if (redlock_lock(rl, "examples/extend", TTL_MS, 5000, &lease, &error) == REDLOCK_OK) {
        while (done < STEPS && has_time(lease))
            step(++done, lease);
        printf(done == STEPS ? "done\n" : "stopped: too little time is left\n");
        if (example_unlock(lease) && done == STEPS)
            result = 0;
        redlock_lease_free(lease);
    } else {
        example_complain("lock", error);
    }
    example_close(rl);
    return result;
}
