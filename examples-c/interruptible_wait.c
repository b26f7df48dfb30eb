/* Waits for a lock without a time limit, until Ctrl-C. The signal handler cancels the wait, and no key is left on any
 * node.
 *
 *     cc -std=c99 interruptible_wait.c -o interruptible_wait $(pkg-config --cflags --libs redlock)
 *     ./interruptible_wait redis://127.0.0.1:7001 redis://127.0.0.1:7002 redis://127.0.0.1:7003 */
#define _POSIX_C_SOURCE 200809L
#include "example.h"

#include <signal.h>

/* Set before the signal handler is installed. */
static redlock_canceller_t *canceller;

/* Also ends a wait that has not begun yet; with a flag of the program, a signal just before the call would be missed. */
static void on_signal(int number)
{
    (void)number;
    redlock_canceller_cancel(canceller);
}

int main(int argc, char **argv)
{
    struct sigaction action = { .sa_handler = on_signal };
    redlock_t *rl = example_connect(example_nodes(argc > 0 ? argv + 1 : argv));
    redlock_request_t *request = redlock_request_new();
    redlock_lease_t *lease = NULL;
    redlock_status_t status;
    int result = 1;

    canceller = redlock_canceller_new();
    sigaction(SIGINT, &action, NULL);
    sigaction(SIGTERM, &action, NULL);
    redlock_request_set_resource(request, "examples/interruptible_wait");
    redlock_request_set_ttl_ms(request, 10000);
    redlock_request_set_wait_ms(request, REDLOCK_NO_LIMIT);
    redlock_request_set_canceller(request, canceller);
    printf("waiting\n");
    fflush(stdout);
    /* Other signals, for example of a terminal that is resized, also end the wait. */
    do
        status = redlock_lock_request(rl, request, &lease, NULL);
    while (status == REDLOCK_E_INTERRUPTED);
    if (status == REDLOCK_OK) {
        printf("locked\n");
        result = example_unlock(lease) ? 0 : 1;
        redlock_lease_free(lease);
    } else if (status == REDLOCK_E_CANCELLED) {
        printf("interrupted\n");
        result = 130;
    } else {
        fprintf(stderr, "lock: %s\n", redlock_status_text(status));
    }
    redlock_request_free(request);
    example_close(rl);
    return result;
}
