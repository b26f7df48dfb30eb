/* Locks by token, inspection, requests, waiting for the nodes, and counters. */
#include "support/fixture.h"

#include <limits.h>
#include <time.h>
#include <unistd.h>

/* The shortest remaining lifetime of the key on any node. */
static long shortest_life_ms(const struct fixture *f, const char *resource)
{
    long shortest = LONG_MAX;

    for (size_t node = 0; node < FIXTURE_NODES; node++) {
        char *left = cluster_cli(f->cluster, node, "PTTL", resource, NULL);

        shortest = atol(left) < shortest ? atol(left) : shortest;
        free(left);
    }
    return shortest;
}

static void another_process_can_extend_and_release_by_token(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("handed-over");
    redlock_t *other = fixture_handle(f->cluster, NULL);
    /* Under valgrind, the first calls of a program take seconds on a busy machine. */
    const uint64_t ttl_ms = 30000 * cluster_slowness();
    redlock_lease_t *lease = fixture_take(f->rl, resource, ttl_ms);
    const char *token = redlock_lease_token(lease, NULL);
    redlock_error_t *error = NULL;

    assert_int_equal(redlock_extend_token(other, resource, "wrong", 60000, &error), REDLOCK_E_LOST);
    assert_int_equal(redlock_error_code(error), REDLOCK_E_LOST);
    redlock_error_free(error);
    assert_int_equal(redlock_unlock_token(other, resource, "wrong", NULL), REDLOCK_E_LOST);
    assert_true(cluster_wait_holding(f->cluster, resource, FIXTURE_NODES, 2000));
    OK(redlock_extend_token(other, resource, token, 2 * ttl_ms, NULL));
    for (int i = 0; i < 500 && shortest_life_ms(f, resource) <= (long)ttl_ms; i++)
        cluster_sleep_ms(10);
    assert_in_range(shortest_life_ms(f, resource), ttl_ms + 1, 2 * ttl_ms);
    OK(redlock_extend_token(other, resource, token, 1, NULL));
    OK(redlock_unlock_token(other, resource, token, NULL));
    assert_true(cluster_wait_holding(f->cluster, resource, 0, 2000));
    assert_int_equal(redlock_unlock_token(other, resource, token, NULL), REDLOCK_E_LOST);
    assert_int_equal(redlock_extend_token(other, resource, token, 60000, NULL), REDLOCK_E_LOST);
    assert_int_equal(redlock_unlock(lease, NULL), REDLOCK_E_LOST);
    redlock_lease_free(lease);
    redlock_free(other);
}

static void a_forced_unlock_counts_the_holders_that_it_removes(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("stuck");
    redlock_lease_t *lease = fixture_take(f->rl, resource, 60000);
    size_t removed = 7;

    INVALID(redlock_force_unlock(f->rl, "", &removed, NULL));
    INVALID(redlock_force_unlock(f->rl, NULL, &removed, NULL));
    assert_int_equal(removed, 7);
    OK(redlock_force_unlock(f->rl, resource, &removed, NULL));
    assert_int_equal(removed, 1);
    assert_int_equal(redlock_lease_state(lease), REDLOCK_LEASE_LOST);
    OK(redlock_force_unlock_bytes(f->rl, resource, strlen(resource), &removed, NULL));
    assert_int_equal(removed, 0);
    OK(redlock_force_unlock(f->rl, resource, NULL, NULL));
    redlock_lease_free(lease);

    redlock_request_t *request = redlock_request_new();
    OK(redlock_request_set_resource(request, resource));
    OK(redlock_request_set_ttl_ms(request, 60000));
    OK(redlock_request_set_token(request, "worker-7"));
    OK(redlock_lock_request(f->rl, request, &lease, NULL));
    assert_int_equal(redlock_force_unlock(f->rl, resource, NULL, NULL), REDLOCK_E_CONFIG);
    OK(redlock_force_unlock_any_token(f->rl, resource, strlen(resource), &removed, NULL));
    assert_int_equal(removed, 1);
    redlock_request_free(request);
    redlock_lease_free(lease);
}

static void resources_and_tokens_may_hold_any_bytes(void **state)
{
    static const char resource[] = "a\0b\r\n\xff", token[] = "t\0\r\n\xfe";
    struct fixture *f = *state;
    redlock_request_t *request = redlock_request_new();
    redlock_lease_t *lease = NULL;
    redlock_inspection_t *inspect = NULL;
    size_t length = 0;

    OK(redlock_request_set_resource_bytes(request, resource, sizeof resource));
    OK(redlock_request_set_token_bytes(request, token, sizeof token));
    OK(redlock_request_set_ttl_ms(request, 30000));
    OK(redlock_lock_request(f->rl, request, &lease, NULL));
    assert_memory_equal(redlock_lease_resource(lease, &length), resource, sizeof resource);
    assert_int_equal(length, sizeof resource);
    assert_memory_equal(redlock_lease_token(lease, &length), token, sizeof token);
    assert_int_equal(length, sizeof token);
    assert_int_equal(redlock_lease_token(lease, NULL)[length], '\0');

    OK(redlock_inspect_bytes(f->rl, resource, sizeof resource, &inspect, NULL));
    assert_int_equal(redlock_inspection_is_held(inspect), 1);
    assert_memory_equal(redlock_inspection_token(inspect, &length), token, sizeof token);
    assert_int_equal(length, sizeof token);
    redlock_inspection_free(inspect);
    /* The resource name up to the first NUL byte is a different lock. */
    OK(redlock_inspect(f->rl, resource, &inspect, NULL));
    assert_int_equal(redlock_inspection_is_held(inspect), 0);
    redlock_inspection_free(inspect);
    assert_int_equal(redlock_unlock_token_bytes(f->rl, resource, sizeof resource, token, 1, NULL), REDLOCK_E_LOST);
    OK(redlock_extend_token_bytes(f->rl, resource, sizeof resource, token, sizeof token, 40000, NULL));
    OK(redlock_unlock_token_bytes(f->rl, resource, sizeof resource, token, sizeof token, NULL));
    redlock_lease_free(lease);
    redlock_request_free(request);
}

static void a_request_is_reusable_and_makes_a_new_token_each_time(void **state)
{
    struct fixture *f = *state;
    redlock_request_t *request = redlock_request_new();
    redlock_lease_t *first = NULL, *second = NULL, *refused = NULL;

    OK(redlock_request_set_resource(request, cluster_resource("reused")));
    OK(redlock_request_set_ttl_ms(request, 30000));
    OK(redlock_lock_request(f->rl, request, &first, NULL));
    assert_int_equal(redlock_lock_request(f->rl, request, &refused, NULL), REDLOCK_E_NOT_ACQUIRED);
    OK(redlock_unlock(first, NULL));
    OK(redlock_lock_request(f->rl, request, &second, NULL));
    assert_string_not_equal(redlock_lease_token(first, NULL), redlock_lease_token(second, NULL));
    redlock_lease_free(first);
    fixture_release(second);
    redlock_request_free(request);
}

static void retries_end_a_wait_before_its_time(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("retries");
    redlock_lease_t *held = fixture_take(f->rl, resource, 60000), *lease = NULL;
    redlock_request_t *request = redlock_request_new();
    redlock_options_t *options = fixture_options();
    redlock_stats_t *stats = NULL;
    redlock_t *rl;

    /* If servers wake the waiters, the second attempt starts when the lock is free. */
    OK(redlock_options_set_wake(options, 0));
    OK(redlock_options_set_retry_delay_ms(options, 20));
    rl = fixture_handle(f->cluster, options);
    OK(redlock_request_set_resource(request, resource));
    OK(redlock_request_set_ttl_ms(request, 30000));
    OK(redlock_request_set_wait_ms(request, 600000));
    OK(redlock_request_set_retries(request, 2));
    assert_int_equal(redlock_lock_request(rl, request, &lease, NULL), REDLOCK_E_NOT_ACQUIRED);
    OK(redlock_stats(rl, &stats, NULL));
    assert_int_equal(redlock_stats_attempts(stats), 3);
    redlock_stats_free(stats);
    OK(redlock_request_set_retries(request, REDLOCK_RETRIES_OF_HANDLE));
    OK(redlock_request_set_wait_ms(request, 50));
    assert_int_equal(redlock_lock_request(rl, request, &lease, NULL), REDLOCK_E_NOT_ACQUIRED);
    fixture_release(held);
    redlock_request_free(request);
    redlock_free(rl);
}

static void an_inspection_shows_the_holder_and_changes_nothing(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("seen");
    redlock_lease_t *lease = fixture_take(f->rl, resource, 30000);
    redlock_inspection_t *inspect = NULL;
    size_t length = 0;

    assert_true(cluster_wait_holding(f->cluster, resource, FIXTURE_NODES, 2000));
    OK(redlock_inspect(f->rl, resource, &inspect, NULL));
    assert_int_equal(redlock_inspection_is_held(inspect), 1);
    assert_string_equal(redlock_inspection_token(inspect, &length), redlock_lease_token(lease, NULL));
    assert_int_equal(length, strlen(redlock_lease_token(lease, NULL)));
    assert_in_range(redlock_inspection_remaining_ms(inspect), 20000, 30000);
    assert_true(redlock_inspection_node_count_held(inspect) >= 3);
    assert_int_equal(redlock_inspection_holder_count(inspect), 1);
    assert_string_equal(redlock_inspection_holder_token(inspect, 0, &length), redlock_lease_token(lease, NULL));
    assert_int_equal(length, strlen(redlock_lease_token(lease, NULL)));
    assert_null(redlock_inspection_holder_token(inspect, 1, NULL));
    /* The default label is host:pid. */
    assert_int_equal(strtol(strrchr(redlock_inspection_holder_label(inspect, 0), ':') + 1, NULL, 10), getpid());
    assert_in_range(redlock_inspection_holder_remaining_ms(inspect, 0), 20000, 30000);
    assert_true(redlock_inspection_holder_node_count(inspect, 0) >= 3);
    assert_int_equal(redlock_inspection_holder_is_own(inspect, 0), 1);
    assert_int_equal(redlock_inspection_node_count(inspect), FIXTURE_NODES);
    for (size_t node = 0; node < FIXTURE_NODES; node++) {
        assert_string_equal(redlock_inspection_node_url(inspect, node), redlock_node_url(f->rl, node));
        assert_true(strlen(redlock_inspection_node_text(inspect, node)) > 0);
        if (redlock_inspection_node_outcome(inspect, node) == REDLOCK_NODE_DONE) {
            assert_string_equal(redlock_inspection_node_token(inspect, node, NULL), redlock_lease_token(lease, NULL));
            assert_in_range(redlock_inspection_node_remaining_ms(inspect, node), 20000, 30000);
        }
    }
    assert_int_equal(redlock_inspection_node_outcome(inspect, FIXTURE_NODES), REDLOCK_NODE_NONE);
    assert_null(redlock_inspection_node_token(inspect, FIXTURE_NODES, &length));
    redlock_inspection_free(inspect);
    assert_int_equal(cluster_holding(f->cluster, resource), FIXTURE_NODES);
    fixture_release(lease);

    assert_true(cluster_wait_holding(f->cluster, resource, 0, 2000));
    inspect = NULL;
    OK(redlock_inspect(f->rl, resource, &inspect, NULL));
    assert_int_equal(redlock_inspection_is_held(inspect), 0);
    assert_null(redlock_inspection_token(inspect, NULL));
    assert_int_equal(redlock_inspection_remaining_ms(inspect), 0);
    assert_int_equal(redlock_inspection_node_count_held(inspect), 0);
    redlock_inspection_free(inspect);
}

static void a_key_without_end_is_seen_as_such(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("endless"), *token = "0123456789abcdef0123456789abcdef@web-3:812";
    redlock_inspection_t *inspect = NULL;

    for (size_t node = 0; node < FIXTURE_NODES; node++)
        free(cluster_cli(f->cluster, node, "SET", resource, token, NULL));
    OK(redlock_inspect(f->rl, resource, &inspect, NULL));
    assert_int_equal(redlock_inspection_is_held(inspect), 1);
    assert_string_equal(redlock_inspection_token(inspect, NULL), token);
    assert_int_equal(redlock_inspection_remaining_ms(inspect), -1);
    assert_string_equal(redlock_inspection_holder_label(inspect, 0), "web-3:812");
    assert_int_equal(redlock_inspection_holder_remaining_ms(inspect, 0), -1);
    assert_int_equal(redlock_inspection_holder_is_own(inspect, 0), 0);
    redlock_inspection_free(inspect);
    OK(redlock_unlock_token(f->rl, resource, token, NULL));
}

static int64_t ms_of(struct timespec time)
{
    return (int64_t)time.tv_sec * 1000 + time.tv_nsec / 1000000;
}

static void valid_until_is_a_moment_on_the_boot_clock(void **state)
{
    struct fixture *f = *state;
    redlock_lease_t *lease = fixture_take(f->rl, cluster_resource("until"), 30000);
    struct timespec now, later;
    int64_t left_ms, told_ms;

    clock_gettime(CLOCK_BOOTTIME, &now);
    left_ms = (int64_t)redlock_lease_valid_until_ns(lease) / 1000000 - ms_of(now);
    told_ms = redlock_lease_remaining_ms(lease);
    assert_in_range(left_ms, 20000, 30000);
    /* It lies between what the clock says before and after the call, up to rounding. */
    clock_gettime(CLOCK_BOOTTIME, &later);
    assert_in_range(told_ms, left_ms - (ms_of(later) - ms_of(now)) - 5, left_ms + 5);
    fixture_release(lease);
}

static void a_lease_whose_time_is_over_is_lost_for_good(void **state)
{
    struct fixture *f = *state;
    uint64_t ttl_ms = 2000 * cluster_slowness();
    redlock_lease_t *lease = fixture_take(f->rl, cluster_resource("over"), ttl_ms);
    redlock_error_t *error = NULL;

    OK(redlock_lease_check(lease, NULL));
    assert_null(redlock_lease_extension_error(lease));
    cluster_sleep_ms(ttl_ms + 50);
    assert_int_equal(redlock_lease_check(lease, &error), REDLOCK_E_LOST);
    assert_non_null(strstr(redlock_error_message(error), "its ttl of"));
    redlock_error_free(error);
    assert_int_equal(redlock_lease_state(lease), REDLOCK_LEASE_LOST);
    assert_true(redlock_lease_remaining_ms(lease) <= 0);
    assert_int_equal(redlock_lease_valid_until_ns(lease), 0);
    assert_int_equal(redlock_lease_node_count_held(lease), 0);
    assert_int_equal(redlock_extend(lease, 60000, NULL), REDLOCK_E_LOST);
    assert_int_equal(redlock_unlock(lease, NULL), REDLOCK_E_LOST);
    assert_int_equal(redlock_unlock(lease, NULL), REDLOCK_E_LOST);
    redlock_lease_free(lease);
}

static void a_lease_that_is_freed_after_its_time_counts_as_lost(void **state)
{
    struct fixture *f = *state;
    uint64_t ttl_ms = 2000 * cluster_slowness();
    redlock_t *rl = fixture_handle(f->cluster, NULL);
    redlock_lease_t *lease = fixture_take(rl, cluster_resource("left"), ttl_ms);
    redlock_stats_t *stats = NULL;

    redlock_lease_free(fixture_take(rl, cluster_resource("kept"), 60000));
    cluster_sleep_ms(ttl_ms + 50);
    redlock_lease_free(lease);
    OK(redlock_stats(rl, &stats, NULL));
    assert_int_equal(redlock_stats_lost(stats), 1);
    redlock_stats_free(stats);
    redlock_free(rl);
}

static void counters_tell_what_was_done(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("counted");
    redlock_t *rl = fixture_handle(f->cluster, NULL);
    redlock_lease_t *lease, *refused = NULL;
    redlock_stats_t *stats = NULL;

    for (int i = 0; i < 10; i++) {
        lease = fixture_take(rl, resource, 30000);
        OK(redlock_extend(lease, 40000, NULL));
        assert_int_equal(redlock_lock(rl, resource, 30000, 0, &refused, NULL), REDLOCK_E_NOT_ACQUIRED);
        fixture_release(lease);
    }
    assert_true(cluster_wait_holding(f->cluster, resource, 0, 2000));
    OK(redlock_stats(rl, &stats, NULL));
    assert_int_equal(redlock_stats_attempts(stats), 20);
    assert_int_equal(redlock_stats_acquired(stats), 10);
    assert_int_equal(redlock_stats_contended(stats), 10);
    assert_int_equal(redlock_stats_no_quorum(stats), 0);
    assert_int_equal(redlock_stats_released(stats), 10);
    assert_int_equal(redlock_stats_extended(stats), 10);
    assert_int_equal(redlock_stats_lost(stats), 0);
    assert_true(redlock_stats_acquire_ns_sum(stats) > 0);
    assert_true(redlock_stats_acquire_ns_sum(stats) < 10ull * 1000000000 * cluster_slowness());
    assert_int_equal(redlock_stats_node_count(stats), FIXTURE_NODES);
    for (size_t node = 0; node < FIXTURE_NODES; node++) {
        assert_string_equal(redlock_stats_node_url(stats, node), redlock_node_url(rl, node));
        assert_int_equal(redlock_stats_node_is_up(stats, node), 1);
        assert_true(redlock_stats_node_requests(stats, node) >= 40);
        assert_true(redlock_stats_node_replies(stats, node) <= redlock_stats_node_requests(stats, node));
        assert_true(redlock_stats_node_replies(stats, node) >= 10);
        assert_int_equal(redlock_stats_node_timeouts(stats, node), 0);
        assert_int_equal(redlock_stats_node_errors(stats, node), 0);
        assert_int_equal(redlock_stats_node_reconnects(stats, node), 0);
        assert_true(redlock_stats_node_latency_ns_sum(stats, node) > 0);
    }
    redlock_stats_free(stats);
    redlock_free(rl);
}

static void waiting_for_the_nodes_tells_which_are_missing(void **state)
{
    struct fixture *f = *state;
    const char *const *urls = cluster_urls(f->cluster);
    const char *some[3] = { urls[0], "unix:///dev/null", "unix:///dev/zero" };
    redlock_t *rl = NULL;
    redlock_error_t *error = NULL;

    OK(redlock_wait_ready(f->rl, 0, NULL));
    OK(redlock_new(some, 3, NULL, &rl, NULL));
    assert_int_equal(redlock_wait_ready(rl, (int64_t)(2000 * cluster_slowness()), &error), REDLOCK_E_NO_QUORUM);
    assert_int_equal(redlock_error_node_count(error), 3);
    assert_int_equal(redlock_error_node_outcome(error, 0), REDLOCK_NODE_DONE);
    assert_int_equal(redlock_error_node_outcome(error, 1), REDLOCK_NODE_UNREACHABLE);
    assert_non_null(strstr(redlock_error_message(error), "connection refused"));
    redlock_error_free(error);
    redlock_free(rl);
}

/* Other clients recognise a waiter's key by its hexadecimal ticket. */
static void base64_tokens_leave_the_keys_of_waiters_as_they_are(void **state)
{
    cluster_t *cluster = cluster_start(1);
    redlock_options_t *options = fixture_options();
    redlock_request_t *request = REQUEST(60000, -1, "job");
    redlock_t *holder, *waiter;
    redlock_lease_t *lease;
    char *text;

    (void)state;
    OK(redlock_options_use_base64_tokens(options));
    holder = fixture_handle(cluster, redlock_options_copy(options));
    waiter = fixture_handle(cluster, options);
    lease = fixture_take(holder, "job", 60000);
    text = cluster_cli(cluster, 0, "GET", "job", NULL);
    assert_string_equal(text, redlock_lease_token(lease, NULL));
    assert_int_equal(strlen(text), 24);
    OK(redlock_submit_lock(waiter, request, NULL));
    do {
        assert_true(redlock_lease_remaining_ms(lease) > 0);
        OK(redlock_process(waiter));
        free(text);
        text = cluster_cli(cluster, 0, "KEYS", "*:redlock-queue:*", NULL);
    } while (strchr(text, ':') == NULL);
    assert_int_equal(strspn(strrchr(text, ':') + 1, "0123456789abcdef"), 16);
    free(text);
    redlock_request_free(request);
    redlock_free(waiter);
    fixture_release(lease);
    redlock_free(holder);
    cluster_end(cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(another_process_can_extend_and_release_by_token),
        cmocka_unit_test(a_forced_unlock_counts_the_holders_that_it_removes),
        cmocka_unit_test(resources_and_tokens_may_hold_any_bytes),
        cmocka_unit_test(a_request_is_reusable_and_makes_a_new_token_each_time),
        cmocka_unit_test(base64_tokens_leave_the_keys_of_waiters_as_they_are),
        cmocka_unit_test(retries_end_a_wait_before_its_time),
        cmocka_unit_test(an_inspection_shows_the_holder_and_changes_nothing),
        cmocka_unit_test(a_key_without_end_is_seen_as_such),
        cmocka_unit_test(valid_until_is_a_moment_on_the_boot_clock),
        cmocka_unit_test(a_lease_whose_time_is_over_is_lost_for_good),
        cmocka_unit_test(a_lease_that_is_freed_after_its_time_counts_as_lost),
        cmocka_unit_test(counters_tell_what_was_done),
        cmocka_unit_test(waiting_for_the_nodes_tells_which_are_missing),
    };

    return cmocka_run_group_tests_name("tokens", tests, fixture_set_up, fixture_tear_down);
}
