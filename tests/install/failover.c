/* The first program of the manual, as tests/conformance/failover expects it. */
#include <stdio.h>
#include <redlock.h>

int main(void)
{
    redlock_t *rl = NULL;
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;

    if (redlock_new_from_environment(NULL, &rl, &error) == REDLOCK_OK &&
        redlock_hold(rl, "orders/42", 30000, &lease, &error) == REDLOCK_OK) {
        puts("locked");
        fflush(stdout);
        getchar();
        redlock_unlock(lease, &error);
    }
    if (error != NULL)
        fprintf(stderr, "%s\n", redlock_error_message(error));
    redlock_close(rl, 0, 1000, NULL);
    return error != NULL;
}
