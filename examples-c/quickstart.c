/* The smallest program: acquires a lock, works, and releases the lock.
 *
 *     cc -std=c99 quickstart.c -o quickstart $(pkg-config --cflags --libs redlock)
 *     REDIS_URL=redis://127.0.0.1:7001 ./quickstart */
#include "example.h"

static void ship_order(int number)
{
    printf("order %d shipped\n", number);
}

int main(int argc, char **argv)
{
    redlock_t *rl = example_connect(example_nodes(argc > 0 ? argv + 1 : argv));
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;
    int result = 1;

    if (redlock_lock(rl, "orders/42", 10000 /* ttl_ms */, 5000 /* wait_ms */, &lease, &error) == REDLOCK_OK) {
        printf("locked for %" PRId64 " ms, on %zu of %zu nodes\n", redlock_lease_remaining_ms(lease),
               redlock_lease_node_count_held(lease), redlock_node_count(rl));
        ship_order(42);
        result = example_unlock(lease) ? 0 : 1;
        redlock_lease_free(lease);
    } else {
        example_complain("lock", error);
    }
    example_close(rl);
    return result;
}
