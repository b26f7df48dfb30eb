/* The C interface to multi-locks, read locks, semaphores and minimum hold times. tests/locks/behaviour/kinds.rs tests
 * how they behave. */
#include "support/fixture.h"

static void several_resources_are_locked_together_or_not_at_all(void **state)
{
    struct fixture *f = *state;
    const char *a = cluster_resource("a"), *b = cluster_resource("b"), *c = cluster_resource("c");
    redlock_t *other = fixture_handle(f->cluster, NULL);
    redlock_lease_t *alone = fixture_take(other, b, 30000), *both;

    /* The error names the one that is taken. */
    fixture_refused(f->rl, REQUEST(30000, 0, a, b, c), REDLOCK_E_NOT_ACQUIRED, b);
    assert_true(cluster_wait_holding(f->cluster, a, 0, 2000));
    assert_true(cluster_wait_holding(f->cluster, c, 0, 2000));
    fixture_release(alone);

    /* Duplicates count once. */
    both = fixture_lock(f->rl, REQUEST(30000, 5000, c, a, b, a));
    assert_true(cluster_wait_holding(f->cluster, a, FIXTURE_NODES, 2000));
    fixture_refused(other, REQUEST(30000, 0, a), REDLOCK_E_NOT_ACQUIRED, a);
    fixture_refused(other, REQUEST(30000, 0, b, "free"), REDLOCK_E_NOT_ACQUIRED, b);
    fixture_release(both);
    assert_true(cluster_wait_holding(f->cluster, a, 0, 2000));
    assert_true(cluster_wait_holding(f->cluster, b, 0, 2000));
    assert_true(cluster_wait_holding(f->cluster, c, 0, 2000));
    redlock_free(other);
}

static redlock_request_t *shared(redlock_request_t *request)
{
    OK(redlock_request_set_shared(request, 1));
    return request;
}

static void each_reader_has_its_own_token_and_its_own_time(void **state)
{
    struct fixture *f = *state;
    const char *index = cluster_resource("index");
    redlock_t *other = fixture_handle(f->cluster, NULL);
    redlock_lease_t *one = fixture_lock(f->rl, shared(REQUEST(30000, 0, index)));
    redlock_lease_t *two = fixture_lock(f->rl, shared(REQUEST(30000, 0, index)));
    redlock_inspection_t *seen = NULL;

    OK(redlock_extend_token(other, index, redlock_lease_token(two, NULL), 90000, NULL));
    OK(redlock_unlock_token(other, index, redlock_lease_token(one, NULL), NULL));
    assert_int_equal(redlock_unlock(one, NULL), REDLOCK_E_LOST);
    assert_int_equal(redlock_unlock_token(other, index, redlock_lease_token(one, NULL), NULL), REDLOCK_E_LOST);
    OK(redlock_inspect(other, index, &seen, NULL));
    assert_int_equal(redlock_inspection_is_held(seen), 1);
    assert_true(redlock_inspection_remaining_ms(seen) > 60000);
    redlock_inspection_free(seen);
    redlock_lease_free(one);
    fixture_release(two);
    redlock_free(other);
}

static redlock_request_t *at_least(redlock_request_t *request, uint64_t min_hold_ms)
{
    OK(redlock_request_set_min_hold_ms(request, min_hold_ms));
    return request;
}

/* The next event, which must come. */
static redlock_event_t *awaited_event(const redlock_t *rl)
{
    for (uint64_t end = cluster_now_ms() + 5000 * cluster_slowness(); cluster_now_ms() < end; cluster_sleep_ms(1)) {
        redlock_event_t *event;

        OK(redlock_process(rl));
        if ((event = redlock_next_event(rl)) != NULL)
            return event;
    }
    fail_msg("no event");
    return NULL;
}

static void a_lock_that_was_not_used_does_not_keep_its_minimum(void **state)
{
    struct fixture *f = *state;
    const char *report = cluster_resource("report");
    redlock_t *other = fixture_handle(f->cluster, NULL);

    /* Released with and without waiting and with its handle, and never taken out of its event, which is freed or not even
     * fetched. */
    for (int way = 0; way < 5; way++) {
        redlock_t *rl = fixture_handle(f->cluster, NULL);
        redlock_request_t *request = at_least(REQUEST(60000, 0, report), 60000);
        uint64_t start = cluster_now_ms();

        if (way < 3) {
            redlock_lease_t *lease = fixture_lock(rl, request);

            OK(redlock_lease_drop_min_hold(lease));
            assert_int_equal(redlock_lease_state(lease), REDLOCK_LEASE_HELD);
            if (way == 0)
                OK(redlock_unlock(lease, NULL));
            else if (way == 1)
                OK(redlock_unlock_nowait(lease));
            else
                OK(redlock_close(rl, 1, 5000, NULL));
            redlock_lease_free(lease);
        } else {
            OK(redlock_submit_lock(rl, request, NULL));
            redlock_request_free(request);
            if (way == 3)
                redlock_event_free(awaited_event(rl));
            while (way == 4 && cluster_holding(f->cluster, report) < FIXTURE_NODES) {
                OK(redlock_process(rl));
                cluster_sleep_ms(1);
            }
            OK(redlock_close(rl, 0, 5000, NULL));
        }
        fixture_release(fixture_lock(other, REQUEST(30000, 30000, report)));
        assert_in_range(cluster_now_ms() - start, 0, 20000);
        redlock_free(rl);
    }
    redlock_free(other);
}

static void a_minimum_must_fit_into_the_maximum_of_the_handle(void **state)
{
    struct fixture *f = *state;
    redlock_options_t *options = fixture_options();
    redlock_t *rl;

    OK(redlock_options_set_max_ttl_ms(options, 5000));
    rl = fixture_handle(f->cluster, options);
    fixture_refused(rl, at_least(REQUEST(1000, 0, "report"), 5000), REDLOCK_E_INVALID, "min_hold_ms is 5000");
    fixture_refused(rl, at_least(REQUEST(1000, 0, "report"), 5000), REDLOCK_E_INVALID, "max_ttl_ms");
    redlock_free(rl);
}

static redlock_request_t *limited(redlock_request_t *request, uint64_t limit)
{
    OK(redlock_request_set_limit(request, limit));
    return request;
}

static redlock_request_t *explained(redlock_request_t *request)
{
    OK(redlock_request_set_report_remaining(request, 1));
    return request;
}

static void an_error_says_that_clients_have_different_limits(void **state)
{
    struct fixture *f = *state;
    const char *api = cluster_resource("api"), *mixed = "its clients have different limits";
    redlock_t *other = fixture_handle(f->cluster, NULL);
    redlock_lease_t *leases[3], *lease = NULL;
    redlock_request_t *request = explained(limited(REQUEST(60000, 0, api), 3));
    redlock_error_t *error = NULL;

    for (int i = 0; i < 3; i++)
        leases[i] = fixture_lock(f->rl, limited(REQUEST(60000, 0, api), 3));
    /* Who has no limit or a smaller one, at once and after a wait. */
    fixture_refused(other, explained(REQUEST(60000, 0, api)), REDLOCK_E_NOT_ACQUIRED, mixed);
    fixture_refused(other, explained(limited(REQUEST(60000, 0, api), 2)), REDLOCK_E_NOT_ACQUIRED, mixed);
    fixture_refused(other, explained(REQUEST(60000, 300, api)), REDLOCK_E_NOT_ACQUIRED, mixed);
    fixture_refused(other, explained(limited(REQUEST(60000, 300, api), 2)), REDLOCK_E_NOT_ACQUIRED, mixed);
    /* All have the same one. */
    assert_int_equal(redlock_lock_request(other, request, &lease, &error), REDLOCK_E_NOT_ACQUIRED);
    assert_null(strstr(redlock_error_message(error), "limit"));
    redlock_error_free(error);
    redlock_request_free(request);
    for (int i = 0; i < 3; i++)
        fixture_release(leases[i]);

    /* A lock without a limit has one of the places. */
    leases[0] = fixture_take(f->rl, api, 60000);
    fixture_refused(other, explained(REQUEST(60000, 0, api)), REDLOCK_E_NOT_ACQUIRED, api);
    leases[1] = fixture_lock(f->rl, limited(REQUEST(60000, 5000, api), 2));
    fixture_refused(other, explained(limited(REQUEST(60000, 0, api), 2)), REDLOCK_E_NOT_ACQUIRED, mixed);
    fixture_release(leases[0]);
    fixture_release(leases[1]);
    redlock_free(other);
}

static void a_limit_above_one_goes_with_one_resource_and_without_a_fence(void **state)
{
    struct fixture *f = *state;
    redlock_request_t *request = limited(REQUEST(30000, 0, "api"), 3);

    OK(redlock_request_set_fence(request, 1));
    fixture_refused(f->rl, request, REDLOCK_E_INVALID, "limit");
    fixture_refused(f->rl, limited(REQUEST(30000, 0, "api", "other"), 3), REDLOCK_E_INVALID, "limit");
    request = limited(REQUEST(30000, 5000, cluster_resource("api")), 1);
    OK(redlock_request_set_fence(request, 1));
    fixture_release(fixture_lock(f->rl, request));
}

static void setting_a_resource_replaces_all_others(void **state)
{
    struct fixture *f = *state;
    const char *a = cluster_resource("a"), *b = cluster_resource("b"), *c = cluster_resource("c");
    redlock_request_t *request = REQUEST(30000, 0, a, b);
    char name[3] = "00";

    OK(redlock_request_set_resource(request, c));
    fixture_release(fixture_lock(f->rl, request));

    request = REQUEST(30000, 0, a);
    for (int i = 1; i < 30; i++) {
        name[0] = (char)('a' + i);
        OK(redlock_request_add_resource(request, name));
        OK(redlock_request_add_resource_bytes(request, name, 2));
    }
    fixture_release(fixture_lock(f->rl, request));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(several_resources_are_locked_together_or_not_at_all),
        cmocka_unit_test(setting_a_resource_replaces_all_others),
        cmocka_unit_test(each_reader_has_its_own_token_and_its_own_time),
        cmocka_unit_test(a_lock_that_was_not_used_does_not_keep_its_minimum),
        cmocka_unit_test(a_minimum_must_fit_into_the_maximum_of_the_handle),
        cmocka_unit_test(an_error_says_that_clients_have_different_limits),
        cmocka_unit_test(a_limit_above_one_goes_with_one_resource_and_without_a_fence),
    };

    return cmocka_run_group_tests_name("kinds", tests, fixture_set_up, fixture_tear_down);
}
