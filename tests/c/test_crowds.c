/* Many waiting threads, and a main thread that finds no descriptor to sleep on. tests/engine/sleeps.rs has the exact
 * times. */
#define _GNU_SOURCE
#include "support/fixture.h"

#include <sys/resource.h>
#include <unistd.h>

enum { CROWD = 90 };

struct crowd {
    const redlock_t *rl;
    redlock_lease_t *held;
    redlock_request_t *request;
    redlock_canceller_t *canceller;
    size_t size;
    pthread_t threads[CROWD];
};

static void *take_a_turn(void *argument)
{
    const struct crowd *crowd = argument;
    redlock_lease_t *lease = NULL;
    redlock_status_t status = redlock_lock_request(crowd->rl, crowd->request, &lease, NULL);

    if (status == REDLOCK_OK)
        status = redlock_unlock(lease, NULL);
    redlock_lease_free(lease);
    return (void *)(intptr_t)status;
}

/* Takes a lock, and starts threads that wait for it. The first one polls the sockets. */
static struct crowd *gather(const struct fixture *f, size_t size)
{
    const char *resource = cluster_resource("crowd");
    struct crowd *crowd = calloc(1, sizeof *crowd);

    assert_non_null(crowd);
    crowd->rl = f->rl;
    crowd->held = fixture_take(f->rl, resource, 3600000);
    crowd->request = REQUEST(600000, (int64_t)(60000 * cluster_slowness()), resource);
    crowd->canceller = redlock_canceller_new();
    OK(redlock_request_set_canceller(crowd->request, crowd->canceller));
    while (crowd->size < size)
        crowd->threads[crowd->size++] = fixture_start_waiter(take_a_turn, crowd);
    return crowd;
}

static void join_last(struct crowd *crowd, redlock_status_t expected)
{
    void *status = NULL;

    assert_int_equal(pthread_join(crowd->threads[--crowd->size], &status), 0);
    assert_int_equal((intptr_t)status, expected);
}

static void disperse(struct crowd *crowd, redlock_status_t expected)
{
    while (crowd->size > 0)
        join_last(crowd, expected);
    redlock_lease_free(crowd->held);
    redlock_request_free(crowd->request);
    redlock_canceller_free(crowd->canceller);
    free(crowd);
}

static void a_crowd_needs_no_descriptors_and_each_thread_gets_its_turn(void **state)
{
    const size_t before = fixture_entries("/proc/self/fd");
    struct crowd *crowd = gather(*state, CROWD);

    /* The background thread may have started, with an eventfd or a pair of sockets. */
    assert_true(fixture_entries("/proc/self/fd") <= before + 2);
    OK(redlock_unlock(crowd->held, NULL));
    disperse(crowd, REDLOCK_OK);
}

static void a_canceller_reaches_a_crowd(void **state)
{
    struct crowd *crowd = gather(*state, CROWD);

    redlock_canceller_cancel(crowd->canceller);
    disperse(crowd, REDLOCK_E_CANCELLED);
}

static void a_term_keeps_its_timeout_without_a_free_descriptor(void **state)
{
    struct fixture *f = *state;
    redlock_request_t *request = REQUEST(600000, 0, cluster_resource("leader"));
    struct crowd *crowd = gather(f, 1);
    redlock_lease_t *lease = NULL;
    struct rlimit limit;
    redlock_status_t status;
    uint64_t begun_ms;

    OK(redlock_lead(f->rl, request, NULL, &lease, NULL));
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &limit), 0);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){ 3, limit.rlim_max }), 0);
    begun_ms = cluster_now_ms();
    status = redlock_wait_term(lease, 300, NULL);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &limit), 0);
    OK(status);
    assert_in_range(cluster_now_ms() - begun_ms, 299, 5000 * cluster_slowness());
    fixture_release(lease);
    redlock_request_free(request);
    redlock_canceller_cancel(crowd->canceller);
    disperse(crowd, REDLOCK_E_CANCELLED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_canceller_reaches_a_crowd),
        cmocka_unit_test(a_crowd_needs_no_descriptors_and_each_thread_gets_its_turn),
        cmocka_unit_test(a_term_keeps_its_timeout_without_a_free_descriptor),
    };

    return cmocka_run_group_tests_name("crowds", tests, fixture_set_up, fixture_tear_down);
}
