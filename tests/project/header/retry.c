/* Runs the retry loop of the header's introduction, which header.rs inserts below. The lock is busy for two calls. */
#include <stdio.h>
#include <stdlib.h>

#include <redlock.h>

static redlock_lease_t *rival;
static int calls;

static redlock_status_t hold_without_wait(redlock_t *rl, const char *name, redlock_lease_t **lease, redlock_error_t **err)
{
    switch (++calls) {
    case 1: redlock_hold(rl, name, 0, &rival, NULL); break;
    case 3: redlock_unlock(rival, NULL); break;
    case 4: exit(2);
    }
    return redlock_hold(rl, name, 0, lease, err);
}
#define redlock_hold(rl, name, wait_ms, lease, err) hold_without_wait(rl, name, lease, err)

int main(void)
{
    redlock_options_t *options = redlock_options_new();
    redlock_t *rl = NULL;
    redlock_lease_t *lease = NULL;
    redlock_error_t *err = NULL;
    redlock_status_t status;

    redlock_options_set_node_timeout_ms(options, 10000);
    redlock_options_set_connect_timeout_ms(options, 10000);
    if (redlock_new_from_environment(options, &rl, NULL) != REDLOCK_OK)
        return 3;

/* the loop */

    printf("locked with call %d\n", calls);
    return redlock_unlock(lease, NULL) != REDLOCK_OK;
}
