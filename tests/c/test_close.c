/* The ways to end a handle or lease with and without waiting: redlock_close, redlock_free, and releases by
 * destructors. */
#include "support/fixture.h"

#include <pthread.h>
#include <stdio.h>
#include <unistd.h>

static void *wait_without_limit(void *argument)
{
    redlock_t *rl = ((void **)argument)[0];
    const char *resource = ((void **)argument)[1];
    redlock_lease_t *lease = NULL;

    return (void *)(intptr_t)redlock_lock(rl, resource, 60000, -1, &lease, NULL);
}

static redlock_lease_t *take_extending(redlock_t *rl, const char *resource)
{
    redlock_request_t *request = redlock_request_new();
    redlock_lease_t *lease = NULL;

    OK(redlock_request_set_resource(request, resource));
    OK(redlock_request_set_ttl_ms(request, 60000));
    OK(redlock_request_set_auto_extend(request, 1));
    OK(redlock_lock_request(rl, request, &lease, NULL));
    redlock_request_free(request);
    return lease;
}

static void close_ends_calls_in_progress_and_refuses_later_ones(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("closed");
    redlock_t *rl = fixture_handle(f->cluster, NULL);
    redlock_lease_t *kept = fixture_take(rl, resource, 60000), *lease = NULL, *extending;
    redlock_request_t *request = redlock_request_new();
    redlock_stats_t *stats = NULL;
    redlock_error_t *error = NULL;
    redlock_event_t *event;
    void *argument[] = { rl, (void *)(uintptr_t)resource }, *status = NULL;
    pthread_t thread;

    OK(redlock_request_set_resource(request, resource));
    OK(redlock_request_set_ttl_ms(request, 60000));
    OK(redlock_request_set_wait_ms(request, -1));
    OK(redlock_request_set_tag(request, 7));
    OK(redlock_submit_lock(rl, request, NULL));
    extending = take_extending(rl, cluster_resource("extending"));
    thread = fixture_start_waiter(wait_without_limit, argument);
    OK(redlock_close(rl, 0, 5000, NULL));
    assert_int_equal(pthread_join(thread, &status), 0);
    assert_int_equal((intptr_t)status, REDLOCK_E_CLOSED);
    OK(redlock_close(rl, 1, -1, NULL));
    assert_int_equal(redlock_lock(rl, resource, 1000, 0, &lease, &error), REDLOCK_E_CLOSED);
    assert_string_equal(redlock_error_message(error), "handle is closed");
    redlock_error_free(error);
    assert_int_equal(redlock_submit_lock(rl, request, NULL), REDLOCK_E_CLOSED);
    assert_int_equal(redlock_unlock(kept, NULL), REDLOCK_E_CLOSED);
    assert_int_equal(redlock_unlock_nowait(kept), REDLOCK_E_CLOSED);
    assert_int_equal(redlock_unlock_token_nowait(rl, resource, "token"), REDLOCK_E_CLOSED);
    /* The submitted lock has ended, and its event is still in the queue. */
    while ((event = redlock_next_event(rl)) != NULL && redlock_event_kind(event) != REDLOCK_EVENT_DONE)
        redlock_event_free(event);
    assert_non_null(event);
    assert_int_equal(redlock_event_tag(event), 7);
    assert_int_equal(redlock_event_status(event), REDLOCK_E_CLOSED);
    redlock_event_free(event);
    OK(redlock_process(rl));
    while ((event = redlock_next_event(rl)) != NULL)
        redlock_event_free(event);
    assert_int_equal(redlock_timeout_ms(rl), -1);
    OK(redlock_stats(rl, &stats, NULL));
    assert_int_equal(redlock_stats_node_is_up(stats, 0), 0);
    redlock_stats_free(stats);
    assert_int_equal(cluster_holding(f->cluster, resource), FIXTURE_NODES);
    redlock_free(rl);
    OK(redlock_unlock_token(f->rl, resource, redlock_lease_token(kept, NULL), NULL));
    redlock_lease_free(kept);
    redlock_lease_free(extending);
    redlock_request_free(request);
}

static void close_releases_what_is_held_if_it_is_asked_to(void **state)
{
    struct fixture *f = *state;
    const char *resource[] = { cluster_resource("one"), cluster_resource("two") };
    redlock_t *rl = fixture_handle(f->cluster, NULL);
    redlock_lease_t *one = fixture_take(rl, resource[0], 60000), *two = fixture_take(rl, resource[1], 60000);

    OK(redlock_close(rl, 1, 5000, NULL));
    assert_int_equal(cluster_holding(f->cluster, resource[0]) + cluster_holding(f->cluster, resource[1]), 0);
    redlock_free(rl);
    redlock_lease_free(one);
    redlock_lease_free(two);
}

/* The block keeps the connections open, so the second close could still reach the nodes. */
static void a_second_close_releases_nothing_that_the_first_has_kept(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("kept");
    redlock_t *rl = fixture_handle(f->cluster, NULL);
    redlock_lease_t *kept = fixture_take(rl, resource, 60000), *block = take_extending(rl, cluster_resource("block"));

    OK(redlock_lease_begin_block(block));
    OK(redlock_close(rl, 0, 5000, NULL));
    assert_int_equal(redlock_unlock(block, NULL), REDLOCK_E_CLOSED);
    OK(redlock_close(rl, 1, 5000, NULL));
    assert_int_equal(cluster_holding(f->cluster, resource), FIXTURE_NODES);
    redlock_free(rl);
    redlock_lease_free(kept);
    redlock_lease_free(block);
}

static void releases_are_pursued_until_a_quorum_has_confirmed_them(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("pursued");
    redlock_t *rl = fixture_handle(f->cluster, NULL);
    redlock_lease_t *released = fixture_take(rl, resource, 600000);
    redlock_lease_t *held = fixture_take(rl, cluster_resource("held"), 600000);
    int32_t is_pending;

    assert_true(cluster_wait_holding(f->cluster, resource, FIXTURE_NODES, 5000));
    assert_int_equal(redlock_pursue_releases(rl), 0);
    for (size_t node = 0; node <= FIXTURE_NODES / 2; node++)
        cluster_stop(f->cluster, node);
    OK(redlock_unlock_nowait(released));
    cluster_sleep_ms(100);
    is_pending = redlock_pursue_releases(rl);
    for (size_t node = 0; node <= FIXTURE_NODES / 2; node++)
        cluster_cont(f->cluster, node);
    assert_int_equal(is_pending, 1);

    for (int tries = 0; redlock_pursue_releases(rl); tries++, cluster_sleep_ms(10))
        assert_true(tries < 1000);
    assert_true(cluster_holding(f->cluster, resource) <= FIXTURE_NODES / 2);
    fixture_release(held);
    OK(redlock_close(rl, 0, 5000, NULL));
    assert_int_equal(redlock_pursue_releases(rl), 0);
    redlock_free(rl);
    redlock_lease_free(released);
}

/* More releases than a server reads at once: it discards the rest if it cannot deliver a reply. */
/* With is_one_late, a node answers the last attempt only after the close. */
static void close_many_without_waiting(struct fixture *f, bool is_one_late)
{
    enum { LEASES = 1000 };
    redlock_t *rl = fixture_handle(f->cluster, NULL);
    redlock_lease_t *leases[LEASES];
    char resource[64];

    for (int i = 0; i < LEASES; i++) {
        snprintf(resource, sizeof resource, "%s/%d", cluster_resource(is_one_late ? "late" : "many"), i);
        if (is_one_late && i == LEASES - 1)
            cluster_stop(f->cluster, 0);
        leases[i] = fixture_take(rl, resource, 600000);
    }
    OK(redlock_close(rl, 1, 0, NULL));
    if (is_one_late)
        cluster_cont(f->cluster, 0);
    redlock_free(rl);
    for (int i = 0; i < LEASES; i++) {
        if (i % 50 == 49)
            assert_true(cluster_wait_holding(f->cluster, redlock_lease_resource(leases[i], NULL), 0, 5000));
        redlock_lease_free(leases[i]);
    }
}

static void close_without_waiting_releases_any_number(void **state)
{
    close_many_without_waiting(*state, false);
}

static void close_without_waiting_releases_any_number_behind_a_late_reply(void **state)
{
    size_t threads = fixture_entries("/proc/self/task");

    close_many_without_waiting(*state, true);
    /* The thread that has kept the connection open ends by itself. */
    fixture_await_threads(threads);
}

static void *close_and_release(void *rl)
{
    return (void *)(intptr_t)redlock_close(rl, 1, 20000, NULL);
}

static void set_on_all(const struct fixture *f, const char *setting, const char *value)
{
    for (size_t node = 0; node < FIXTURE_NODES; node++)
        free(cluster_cli(f->cluster, node, "CONFIG", "SET", setting, value, NULL));
}

/* Redis before 6.2.7 refuses commands only. */
static int refuses_scripts_without_replicas(const struct fixture *f)
{
    set_on_all(f, "min-replicas-to-write", "1");
    char *answer = cluster_cli(f->cluster, 0, "EVAL", "return redis.call('DEL',KEYS[1])", "1", "absent", NULL);
    int refuses = strstr(answer, "NOREPLICAS") != NULL;
    free(answer);
    set_on_all(f, "min-replicas-to-write", "0");
    return refuses;
}

static int has_refused_a_command(const struct fixture *f)
{
    char *info = cluster_cli(f->cluster, 0, "INFO", "errorstats", NULL);
    int has_refused = strstr(info, "errorstat_") != NULL;

    free(info);
    return has_refused;
}

/* A full disk and a script that takes long have the same effect. */
static void close_repeats_what_the_nodes_refuse_until_the_locks_are_free(void **state)
{
    struct fixture *f = *state;
    if (!refuses_scripts_without_replicas(f))
        skip();
    const char *resource = cluster_resource("refused");
    redlock_t *brief = fixture_handle(f->cluster, NULL), *patient = fixture_handle(f->cluster, NULL);
    redlock_lease_t *lost = fixture_take(brief, cluster_resource("lost"), 60000);
    redlock_lease_t *lease = fixture_take(patient, resource, 60000);
    redlock_error_t *error = NULL;
    void *status = NULL;
    pthread_t thread;

    set_on_all(f, "min-replicas-to-write", "1");
    assert_int_equal(redlock_close(brief, 1, 100, &error), REDLOCK_E_UNKNOWN);
    assert_non_null(strstr(redlock_error_message(error), "1 lock may stay taken"));
    redlock_error_free(error);
    /* The closing thread wakes for each repetition, so its sleep is nothing to wait for. */
    free(cluster_cli(f->cluster, 0, "CONFIG", "RESETSTAT", NULL));
    assert_int_equal(pthread_create(&thread, NULL, close_and_release, patient), 0);
    for (int tries = 0; !has_refused_a_command(f); tries++, cluster_sleep_ms(10))
        assert_true(tries < 1000);
    assert_int_equal(cluster_holding(f->cluster, resource), FIXTURE_NODES);
    set_on_all(f, "min-replicas-to-write", "0");
    assert_int_equal(pthread_join(thread, &status), 0);
    assert_int_equal((intptr_t)status, REDLOCK_OK);
    assert_true(cluster_holding(f->cluster, resource) <= FIXTURE_NODES / 2);
    redlock_free(brief);
    redlock_free(patient);
    redlock_lease_free(lost);
    redlock_lease_free(lease);
}

static void a_release_that_does_not_wait_is_on_its_way(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("nowait");

    for (int round = 0; round < 100; round++) {
        redlock_lease_t *lease = fixture_take(f->rl, resource, 60000);

        OK(redlock_unlock_nowait(lease));
        assert_int_equal(redlock_lease_state(lease), REDLOCK_LEASE_RELEASED);
        assert_int_equal(redlock_lease_remaining_ms(lease), 0);
        /* A second call is harmless. */
        OK(redlock_unlock_nowait(lease));
        redlock_lease_free(lease);
        /* No further call is needed. */
        if (round % 10 == 0)
            assert_true(cluster_wait_holding(f->cluster, resource, 0, 5000));
    }
    for (int round = 0; round < 10; round++) {
        redlock_lease_t *lease = NULL;

        OK(redlock_lock_bytes(f->rl, resource, strlen(resource), 60000, 5000, &lease, NULL));
        OK(redlock_unlock_token_nowait_bytes(f->rl, resource, strlen(resource), redlock_lease_token(lease, NULL),
                                             strlen(redlock_lease_token(lease, NULL))));
        redlock_lease_free(lease);
        assert_true(cluster_wait_holding(f->cluster, resource, 0, 5000));
    }
    assert_int_equal(redlock_unlock_nowait(NULL), REDLOCK_E_INVALID);
    assert_int_equal(redlock_unlock_token_nowait(f->rl, NULL, "x"), REDLOCK_E_INVALID);
}

static void cancel_says_how_many_it_met(void **state)
{
    struct fixture *f = *state;
    redlock_request_t *request = redlock_request_new();
    const char *resource = cluster_resource("counted");
    redlock_lease_t *held = fixture_take(f->rl, resource, 60000);
    size_t count = 77;

    OK(redlock_cancel_count(f->rl, 4711, &count));
    assert_int_equal(count, 0);
    OK(redlock_request_set_resource(request, resource));
    OK(redlock_request_set_ttl_ms(request, 60000));
    OK(redlock_request_set_wait_ms(request, -1));
    OK(redlock_request_set_tag(request, 4711));
    for (int i = 0; i < 3; i++)
        OK(redlock_submit_lock(f->rl, request, NULL));
    OK(redlock_cancel_count(f->rl, 4711, &count));
    assert_int_equal(count, 3);
    count = 77;
    assert_int_equal(redlock_cancel_count(f->rl, 0, &count), REDLOCK_E_INVALID);
    assert_int_equal(count, 77);
    redlock_request_free(request);
    fixture_release(held);
}

/* Too many nodes are stopped, so that they confirm no release. */
static void free_never_waits_and_close_no_longer_than_it_may(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("stopped");
    redlock_options_t *options = fixture_options();
    redlock_t *rl, *other = fixture_handle(f->cluster, NULL);
    redlock_lease_t *lease, *second;
    uint64_t begun;

    OK(redlock_options_set_stall_timeout_ms(options, 60000));
    OK(redlock_options_set_node_timeout_ms(options, 20000));
    rl = fixture_handle(f->cluster, options);
    lease = fixture_take(rl, resource, 60000);
    second = fixture_take(other, cluster_resource("second"), 60000);
    assert_true(cluster_wait_holding(f->cluster, resource, FIXTURE_NODES, 5000));
    for (size_t node = 0; node <= FIXTURE_NODES / 2; node++)
        cluster_stop(f->cluster, node);
    OK(redlock_unlock_nowait(lease));
    begun = cluster_now_ms();
    assert_int_equal(redlock_close(rl, 0, 200, NULL), REDLOCK_E_UNKNOWN);
    assert_true(cluster_now_ms() - begun >= 200);
    begun = cluster_now_ms();
    redlock_free(rl);
    OK(redlock_unlock_nowait(second));
    redlock_free(other);
    assert_true(cluster_now_ms() - begun < 10000);
    redlock_lease_free(lease);
    redlock_lease_free(second);
    for (size_t node = 0; node <= FIXTURE_NODES / 2; node++)
        cluster_cont(f->cluster, node);
    /* They execute the commands that they received once they continue. */
    assert_true(cluster_wait_holding(f->cluster, resource, 0, 5000));
}

static void a_release_with_a_timeout_reports_what_the_nodes_say(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("within");
    redlock_lease_t *lease = fixture_take(f->rl, resource, 60000);

    OK(redlock_unlock_within(lease, INT64_MAX, NULL));
    redlock_lease_free(lease);
    lease = fixture_take(f->rl, resource, 60000);
    assert_true(cluster_wait_holding(f->cluster, resource, FIXTURE_NODES, 5000));
    for (size_t node = 0; node < FIXTURE_NODES; node++)
        free(cluster_cli(f->cluster, node, "DEL", resource, NULL));
    assert_int_equal(redlock_unlock_within(lease, -1, NULL), REDLOCK_E_LOST);
    redlock_lease_free(lease);
}

/* Either this thread polls the sockets, or a waiter does that for it. */
static void release_on_silent_nodes(struct fixture *f, int64_t timeout_ms, bool has_waiter)
{
    const char *resource = cluster_resource("silent"), *busy = cluster_resource("busy");
    redlock_options_t *options = fixture_options();
    redlock_lease_t *lease, *held;
    uint64_t begin, taken_ms;
    void *argument[2];
    pthread_t thread = pthread_self();
    redlock_t *rl;

    OK(redlock_options_set_node_timeout_ms(options, 50000));
    OK(redlock_options_set_stall_timeout_ms(options, 50000));
    rl = fixture_handle(f->cluster, options);
    lease = fixture_take(rl, resource, 600000);
    held = fixture_take(rl, busy, 600000);
    argument[0] = rl;
    argument[1] = (void *)(uintptr_t)busy;
    if (has_waiter)
        thread = fixture_start_waiter(wait_without_limit, argument);
    for (size_t node = 0; node < FIXTURE_NODES; node++)
        cluster_stop(f->cluster, node);
    begin = cluster_now_ms();
    assert_int_equal(redlock_unlock_within(lease, timeout_ms, NULL), REDLOCK_E_CANCELLED);
    taken_ms = cluster_now_ms() - begin;
    assert_int_equal(redlock_lease_state(lease), REDLOCK_LEASE_RELEASED);
    redlock_lease_free(lease);
    for (size_t node = 0; node < FIXTURE_NODES; node++)
        cluster_cont(f->cluster, node);
    assert_true(taken_ms + 1 >= (uint64_t)timeout_ms && taken_ms < 2000 * cluster_slowness());
    assert_true(cluster_wait_holding(f->cluster, resource, 0, 5000));
    OK(redlock_close(rl, 1, -1, NULL));
    if (has_waiter)
        assert_int_equal(pthread_join(thread, NULL), 0);
    redlock_lease_free(held);
    redlock_free(rl);
}

static void a_release_goes_on_after_its_timeout(void **state)
{
    release_on_silent_nodes(*state, 0, false);
    release_on_silent_nodes(*state, 100, false);
    release_on_silent_nodes(*state, 0, true);
    release_on_silent_nodes(*state, 100, true);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(close_ends_calls_in_progress_and_refuses_later_ones),
        cmocka_unit_test(close_releases_what_is_held_if_it_is_asked_to),
        cmocka_unit_test(a_second_close_releases_nothing_that_the_first_has_kept),
        cmocka_unit_test(releases_are_pursued_until_a_quorum_has_confirmed_them),
        cmocka_unit_test(close_without_waiting_releases_any_number),
        cmocka_unit_test(close_without_waiting_releases_any_number_behind_a_late_reply),
        cmocka_unit_test(close_repeats_what_the_nodes_refuse_until_the_locks_are_free),
        cmocka_unit_test(a_release_that_does_not_wait_is_on_its_way),
        cmocka_unit_test(a_release_with_a_timeout_reports_what_the_nodes_say),
        cmocka_unit_test(a_release_goes_on_after_its_timeout),
        cmocka_unit_test(cancel_says_how_many_it_met),
        cmocka_unit_test(free_never_waits_and_close_no_longer_than_it_may),
    };

    return cmocka_run_group_tests_name("close", tests, fixture_set_up, fixture_tear_down);
}
