/* Scheduled jobs, on memory://per-process, whose clock the tests advance. */
#include "support/fixture.h"

#define HOUR_MS UINT64_C(3600000)
#define DAY_MS (24 * HOUR_MS)
#define URL "memory://per-process"

static int connect_to_empty_node(void **state)
{
    const char *url = URL;
    redlock_t *rl = NULL;

    OK(redlock_reset_memory(NULL, NULL));
    OK(redlock_new(&url, 1, NULL, &rl, NULL));
    *state = rl;
    return 0;
}

static int disconnect(void **state)
{
    redlock_free(*state);
    return 0;
}

/* The wait is set first, which redlock_request_set_once() must not undo. */
static redlock_status_t call(redlock_t *rl, uint64_t every_ms, uint32_t flags, redlock_lease_t **lease)
{
    redlock_request_t *request = REQUEST(60000, 0, "report");
    redlock_status_t status;

    redlock_request_set_once(request, every_ms, flags);
    status = redlock_lock_request(rl, request, lease, NULL);
    redlock_request_free(request);
    return status;
}

static redlock_status_t run_daily(redlock_t *rl, uint32_t flags, int32_t has_succeeded)
{
    redlock_lease_t *lease = NULL;
    redlock_status_t status = call(rl, DAY_MS, flags, &lease);

    if (status == REDLOCK_OK) {
        OK(redlock_lease_finish(lease, has_succeeded));
        fixture_release(lease);
    }
    return status;
}

static int warnings(const redlock_t *rl)
{
    redlock_wait_report_t *report;
    int count = 0;

    for (; (report = redlock_next_report(rl)) != NULL; redlock_wait_report_free(report))
        count += redlock_wait_report_reason(report) == REDLOCK_REPORT_ALREADY_RUN;
    return count;
}

static void a_job_runs_again_tomorrow(void **state)
{
    OK(run_daily(*state, 0, 1));
    assert_int_equal(run_daily(*state, 0, 1), REDLOCK_E_NOT_ACQUIRED);
    assert_int_equal(warnings(*state), 0);

    OK(redlock_advance_memory(URL, HOUR_MS, NULL));
    assert_int_equal(run_daily(*state, 0, 1), REDLOCK_E_NOT_ACQUIRED);
    assert_int_equal(warnings(*state), 1);

    OK(redlock_advance_memory(NULL, 23 * HOUR_MS, NULL));
    OK(run_daily(*state, 0, 1));
}

static void each_flag_has_its_effect(void **state)
{
    redlock_lease_t *lease = NULL;

    assert_int_equal(run_daily(*state, REDLOCK_ONCE_RESUME, 1), REDLOCK_E_NOT_ACQUIRED);
    OK(call(*state, DAY_MS, 0, &lease));
    fixture_release(lease);
    OK(run_daily(*state, REDLOCK_ONCE_RESUME, 0));
    assert_int_equal(run_daily(*state, 0, 1), REDLOCK_E_RUN_FAILED);
    OK(run_daily(*state, REDLOCK_ONCE_RETRY_FAILED, 1));

    OK(redlock_advance_memory(NULL, DAY_MS, NULL));
    OK(call(*state, DAY_MS, REDLOCK_ONCE_NO_TAKEOVER, &lease));
    fixture_release(lease);
    assert_int_equal(run_daily(*state, REDLOCK_ONCE_NO_TAKEOVER, 1), REDLOCK_E_MISSED);
}

static void an_inspection_has_the_last_run_and_the_age(void **state)
{
    redlock_inspection_t *seen = NULL;
    redlock_lease_t *lease = NULL;
    uint64_t success_ms;

    OK(run_daily(*state, 0, 1));
    OK(redlock_inspect(*state, "report", &seen, NULL));
    success_ms = redlock_inspection_last_success_ms(seen);
    assert_int_equal(redlock_inspection_run_state(seen), REDLOCK_RUN_DONE);
    assert_int_equal(redlock_inspection_run_ended_ms(seen), success_ms);
    assert_in_range(redlock_inspection_run_began_ms(seen), 1, success_ms);
    redlock_inspection_free(seen);

    OK(redlock_advance_memory(NULL, DAY_MS, NULL));
    OK(call(*state, DAY_MS, 0, &lease));
    OK(redlock_inspect(*state, "report", &seen, NULL));
    assert_int_equal(redlock_inspection_run_state(seen), REDLOCK_RUN_RUNNING);
    assert_non_null(redlock_inspection_run_holder(seen));
    assert_int_equal(redlock_inspection_run_ended_ms(seen), 0);
    assert_int_equal(redlock_inspection_last_success_ms(seen), success_ms);
    assert_in_range(redlock_inspection_age_ms(seen), 0, 60000);
    assert_int_equal(redlock_inspection_holder_age_ms(seen, 0), redlock_inspection_age_ms(seen));
    redlock_inspection_free(seen);
    fixture_release(lease);
}

static void wrong_numbers_are_refused(void **state)
{
    redlock_lease_t *lease = NULL;

    INVALID(call(*state, 0, 0, &lease));
    INVALID(call(*state, 999, 0, &lease));
    INVALID(call(*state, UINT64_MAX, 0, &lease));
    INVALID(call(*state, DAY_MS, 8, &lease));
    INVALID(call(*state, DAY_MS, REDLOCK_ONCE_NO_TAKEOVER | REDLOCK_ONCE_RESUME, &lease));
    INVALID(redlock_advance_memory(NULL, UINT64_MAX, NULL));

    OK(call(*state, DAY_MS, 0, &lease));
    INVALID(redlock_lease_finish(lease, 2));
    fixture_release(lease);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_job_runs_again_tomorrow, connect_to_empty_node, disconnect),
        cmocka_unit_test_setup_teardown(each_flag_has_its_effect, connect_to_empty_node, disconnect),
        cmocka_unit_test_setup_teardown(an_inspection_has_the_last_run_and_the_age, connect_to_empty_node, disconnect),
        cmocka_unit_test_setup_teardown(wrong_numbers_are_refused, connect_to_empty_node, disconnect),
    };

    return cmocka_run_group_tests_name("once", tests, NULL, NULL);
}
