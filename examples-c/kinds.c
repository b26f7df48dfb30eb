/* Kinds of locks (docs/kinds-of-locks.md): several names at once, shared by readers, at most K at once, a minimum hold time. */
#include "example.h"

/* Acquires what is requested, does the work and unlocks. Prints the reason if it gets no lock. Returns whether the lock
 * was lost. */
static int with_lock(redlock_t *rl, redlock_request_t *request, const char *work)
{
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;
    int was_lost = 0;

    redlock_request_set_ttl_ms(request, 10000);
    if (redlock_lock_request(rl, request, &lease, &error) == REDLOCK_OK) {
        puts(work);
        was_lost = !example_unlock(lease);
        redlock_lease_free(lease);
    } else {
        printf("%s\n", redlock_error_message(error));
        redlock_error_free(error);
    }
    redlock_request_free(request);
    return was_lost;
}

int main(int argc, char **argv)
{
    redlock_t *rl = example_connect(example_nodes(argv + (argc > 0)));
    redlock_request_t *both = redlock_request_new(), *reading = redlock_request_new();
    redlock_request_t *place = redlock_request_new(), *report = redlock_request_new(), *again = redlock_request_new();
    int lost = 0;

    /* All of them or none. */
    redlock_request_add_resource(both, "examples/stock/7");
    redlock_request_add_resource(both, "examples/stock/9");
    lost += with_lock(rl, both, "moved from 7 to 9");

    /* Readers beside each other; the writer leaves out set_shared. */
    redlock_request_set_resource(reading, "examples/index");
    redlock_request_set_shared(reading, 1);
    lost += with_lock(rl, reading, "reading beside others");

    redlock_request_set_resource(place, "examples/api");
    redlock_request_set_limit(place, 3);
    lost += with_lock(rl, place, "one of three");

    /* Nobody gets the lock for 50 s, although the work is over in a moment. Another machine would see what the second
     * request sees. */
    redlock_request_set_resource(report, "examples/report");
    redlock_request_set_wait_ms(report, 5000);
    redlock_request_set_min_hold_ms(report, 50000);
    lost += with_lock(rl, report, "report written");
    redlock_request_set_resource(again, "examples/report");
    redlock_request_set_wait_ms(again, 0);
    redlock_request_set_min_hold_ms(again, 50000);
    lost += with_lock(rl, again, "report written again");

    example_close(rl);
    return lost > 0;
}
