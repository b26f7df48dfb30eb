/* Numbers out of range, empty texts, and the values that functions return for an object that is NULL. Checks what a
 * failed call writes, and what it leaves unchanged. test_null.c has the pointers that must not be NULL, and
 * test_options.c the options. */
#include "support/fixture.h"

/* The value of outputs that a call must not write. */
#define UNTOUCHED(type) ((type *)&untouched)

static char untouched;

/* A call that takes an error object as its last argument fails with details, and returns the same status without
 * one. */
#define REFUSES(function, ...)                                              \
    do {                                                                    \
        redlock_error_t *error = NULL;                                      \
        INVALID(function(__VA_ARGS__, &error));                             \
        assert_int_equal(redlock_error_code(error), REDLOCK_E_INVALID);     \
        assert_true(strlen(redlock_error_message(error)) > 0);              \
        assert_int_equal(redlock_error_node_count(error), 0);               \
        redlock_error_free(error);                                          \
        INVALID(function(__VA_ARGS__, NULL));                               \
    } while (0)

static void a_handle_cannot_be_made_of_nothing(void **state)
{
    struct fixture *f = *state;
    const char *const *urls = cluster_urls(f->cluster);
    const char *with_null[3] = { urls[0], NULL, urls[2] }, *many[16], *not_utf8[1] = { "redis://\xff/" };
    redlock_t *rl = UNTOUCHED(redlock_t);

    for (size_t i = 0; i < 16; i++)
        many[i] = urls[0];
    REFUSES(redlock_new, urls, 0, NULL, &rl);
    REFUSES(redlock_new, many, 16, NULL, &rl);
    REFUSES(redlock_new, urls, SIZE_MAX, NULL, &rl);
    REFUSES(redlock_new, with_null, 3, NULL, &rl);
    assert_int_equal(redlock_new(not_utf8, 1, NULL, &rl, NULL), REDLOCK_E_CONFIG);
    assert_ptr_equal(rl, &untouched);
}

static void a_lock_needs_a_resource_and_a_time(void **state)
{
    struct fixture *f = *state;
    redlock_lease_t *lease = UNTOUCHED(redlock_lease_t);
    redlock_request_t *request = redlock_request_new();

    REFUSES(redlock_lock, f->rl, "", 1000, 0, &lease);
    REFUSES(redlock_lock, f->rl, "r", 0, 0, &lease);
    REFUSES(redlock_lock, f->rl, "r", UINT64_MAX, 0, &lease);
    REFUSES(redlock_lock, f->rl, "r", 1000, -2, &lease);
    REFUSES(redlock_lock, f->rl, "r", 1000, INT64_MIN, &lease);
    /* First without resource and ttl, then without one of them. */
    REFUSES(redlock_lock_request, f->rl, request, &lease);
    OK(redlock_request_set_resource(request, "r"));
    REFUSES(redlock_lock_request, f->rl, request, &lease);
    assert_ptr_equal(lease, &untouched);
    assert_int_equal(cluster_holding(f->cluster, "r"), 0);
    INVALID(redlock_wait_ready(f->rl, -2, NULL));
    INVALID(redlock_cancel(f->rl, 0));
    OK(redlock_cancel(f->rl, 77));
    assert_null(redlock_node_url(f->rl, FIXTURE_NODES));
    assert_null(redlock_node_url(f->rl, SIZE_MAX));
    redlock_request_free(request);
}

static void a_lease_that_is_null_is_over(void **state)
{
    size_t length = 4711;

    (void)state;
    assert_null(redlock_lease_token(NULL, &length));
    assert_null(redlock_lease_resource(NULL, &length));
    assert_null(redlock_lease_token(NULL, NULL));
    assert_null(redlock_lease_resource(NULL, NULL));
    assert_int_equal(length, 4711);
    assert_int_equal(redlock_lease_remaining_ms(NULL), 0);
    assert_int_equal(redlock_lease_fence(NULL), 0);
    assert_int_equal(redlock_lease_valid_until_ns(NULL), 0);
    assert_int_equal(redlock_lease_state(NULL), 0);
    assert_int_equal(redlock_lease_node_count_held(NULL), 0);
    assert_null(redlock_lease_extension_error(NULL));
    INVALID(redlock_lease_drop_min_hold(NULL));
    INVALID(redlock_lease_stop_extending(NULL));
    assert_int_equal(redlock_lease_is_overdue(NULL), 0);
}

static void the_functions_by_token_need_both_names(void **state)
{
    struct fixture *f = *state;
    char long_token[300];

    memset(long_token, 'x', sizeof long_token - 1);
    long_token[sizeof long_token - 1] = '\0';
    REFUSES(redlock_unlock_token, f->rl, "", "t");
    REFUSES(redlock_unlock_token, f->rl, "r", "");
    REFUSES(redlock_unlock_token, f->rl, "r", long_token);
    REFUSES(redlock_unlock_token_bytes, f->rl, "r", SIZE_MAX, "t", 1);
    REFUSES(redlock_extend_token, f->rl, "r", "t", 0);
    REFUSES(redlock_extend_token_bytes, f->rl, NULL, 0, "t", 1, 1000);
    REFUSES(redlock_extend_token_bytes, f->rl, "r", 1, NULL, 0, 1000);
    REFUSES(redlock_extend_token_bytes, f->rl, "r", 1, "t", 1, UINT64_MAX);
}

static void the_setters_of_a_request_refuse_what_is_out_of_range(void **state)
{
    struct fixture *f = *state;
    redlock_request_t *request = redlock_request_new();
    redlock_lease_t *lease = NULL;
    const char *resource = cluster_resource("kept"), long_token[257] = { 0 };

    OK(redlock_request_set_resource(request, resource));
    OK(redlock_request_set_ttl_ms(request, 10000));
    OK(redlock_request_set_token(request, "mine"));
    INVALID(redlock_request_set_resource(request, ""));
    INVALID(redlock_request_add_resource(request, ""));
    INVALID(redlock_request_set_ttl_ms(request, 0));
    INVALID(redlock_request_set_ttl_ms(request, UINT64_MAX));
    INVALID(redlock_request_set_shared(request, 2));
    INVALID(redlock_request_set_nested(request, 2));
    INVALID(redlock_request_set_token_is_new(request, 2));
    INVALID(redlock_request_set_provisional(request, 2));
    INVALID(redlock_request_set_limit(request, 0));
    INVALID(redlock_request_set_limit(request, 129));
    INVALID(redlock_request_set_min_hold_ms(request, UINT64_MAX));
    INVALID(redlock_request_set_wait_ms(request, -2));
    INVALID(redlock_request_set_retries(request, -3));
    INVALID(redlock_request_set_token(request, ""));
    INVALID(redlock_request_set_token_bytes(request, "x", 0));
    INVALID(redlock_request_set_token_bytes(request, long_token, sizeof long_token));
    INVALID(redlock_lock_request(f->rl, request, &lease, NULL));
    assert_null(lease);
    redlock_request_free(request);
    assert_null(redlock_request_copy(NULL));
    assert_null(redlock_options_copy(NULL));
}

static void an_event_that_is_null_is_no_event(void **state)
{
    (void)state;
    assert_int_equal(redlock_event_kind(NULL), 0);
    assert_int_equal(redlock_event_tag(NULL), 0);
    assert_int_equal(redlock_event_status(NULL), REDLOCK_OK);
    assert_int_equal(redlock_event_operation(NULL), 0);
    assert_null(redlock_event_error(NULL));
    assert_null(redlock_event_take_lease(NULL));
    assert_null(redlock_event_take_inspection(NULL));
    assert_int_equal(redlock_event_node(NULL), -1);
    assert_int_equal(redlock_event_node_is_up(NULL), 0);
    assert_null(redlock_event_node_note(NULL));
}

static void a_wait_report_that_is_null_says_nothing(void **state)
{
    size_t length = 7;

    (void)state;
    assert_string_equal(redlock_wait_report_message(NULL), "");
    assert_int_equal(redlock_wait_report_level(NULL), REDLOCK_LEVEL_NONE);
    assert_int_equal(redlock_wait_report_reason(NULL), 0);
    assert_int_equal(redlock_wait_report_tag(NULL), 0);
    assert_null(redlock_wait_report_resource(NULL, &length));
    assert_null(redlock_wait_report_holder(NULL));
    assert_true(redlock_wait_report_remaining_ms(NULL) == -1);
    assert_int_equal(redlock_wait_report_own_token_count(NULL), 0);
    assert_null(redlock_wait_report_own_token(NULL, 0, &length));
    assert_int_equal(length, 7);
}

static void a_handle_that_is_null_answers_nothing(void **state)
{
    (void)state;
    assert_int_equal(redlock_node_count(NULL), 0);
    assert_null(redlock_node_url(NULL, 0));
    assert_int_equal(redlock_timeout_ms(NULL), -1);
    assert_null(redlock_next_event(NULL));
    assert_int_equal(redlock_credentials_wanted(NULL), 0);
    assert_null(redlock_next_report(NULL));
    assert_int_equal(redlock_expects_reports(NULL), 0);
    assert_int_equal(redlock_admit_report(NULL, "jobs were skipped"), 1);
}

static void an_error_that_is_null_says_nothing(void **state)
{
    (void)state;
    assert_int_equal(redlock_error_code(NULL), REDLOCK_OK);
    assert_string_equal(redlock_error_message(NULL), "");
    assert_int_equal(redlock_error_node_count(NULL), 0);
    assert_null(redlock_error_node_url(NULL, 0));
    assert_int_equal(redlock_error_node_outcome(NULL, 0), REDLOCK_NODE_NONE);
    assert_null(redlock_error_node_text(NULL, 0));
    assert_null(redlock_error_node_holder(NULL, 0));
    assert_int_equal(redlock_error_node_causes(NULL, 0), 0);
    assert_int_equal(redlock_error_node_elapsed_ms(NULL, 0), 0);
    assert_int_equal(redlock_error_node_remaining_ms(NULL, 0), -1);
}

static void an_inspection_needs_a_resource(void **state)
{
    struct fixture *f = *state;
    redlock_inspection_t *inspect = UNTOUCHED(redlock_inspection_t);
    size_t length = 4711;

    REFUSES(redlock_inspect, f->rl, "", &inspect);
    REFUSES(redlock_inspect_bytes, f->rl, NULL, 0, &inspect);
    assert_ptr_equal(inspect, &untouched);

    assert_int_equal(redlock_inspection_is_held(NULL), 0);
    assert_null(redlock_inspection_token(NULL, &length));
    assert_null(redlock_inspection_holder(NULL));
    assert_int_equal(redlock_inspection_remaining_ms(NULL), 0);
    assert_int_equal(redlock_inspection_node_count_held(NULL), 0);
    assert_int_equal(redlock_inspection_holder_count(NULL), 0);
    assert_null(redlock_inspection_holder_token(NULL, 0, &length));
    assert_null(redlock_inspection_holder_label(NULL, 0));
    assert_int_equal(redlock_inspection_holder_remaining_ms(NULL, 0), 0);
    assert_int_equal(redlock_inspection_holder_node_count(NULL, 0), 0);
    assert_int_equal(redlock_inspection_holder_is_own(NULL, 0), 0);
    assert_int_equal(redlock_inspection_node_count(NULL), 0);
    assert_null(redlock_inspection_node_url(NULL, 0));
    assert_int_equal(redlock_inspection_node_outcome(NULL, 0), REDLOCK_NODE_NONE);
    assert_null(redlock_inspection_node_text(NULL, 0));
    assert_null(redlock_inspection_node_token(NULL, 0, &length));
    assert_int_equal(redlock_inspection_node_remaining_ms(NULL, 0), 0);
    assert_int_equal(length, 4711);
}

static void submitted_operations_are_checked_like_others(void **state)
{
    struct fixture *f = *state;
    redlock_request_t *request = redlock_request_new();

    /* Without resource and ttl. */
    REFUSES(redlock_submit_lock, f->rl, request);
    REFUSES(redlock_submit_unlock_token, f->rl, "r", "", 1);
    REFUSES(redlock_submit_extend_token, f->rl, "r", "t", 0, 1);
    REFUSES(redlock_submit_inspect_bytes, f->rl, NULL, 0, 1);
    INVALID(redlock_request_set_auto_extend(request, 2));
    INVALID(redlock_request_set_auto_extend(request, -1));
    INVALID(redlock_request_set_ignore_signals(request, 2));
    INVALID(redlock_request_set_extend_in_background(request, 2));
    INVALID(redlock_request_set_fence(request, 2));
    OK(redlock_request_set_max_hold_ms(request, 0));
    redlock_request_free(request);
}

static void counters_that_are_null_are_zero(void **state)
{
    static uint64_t (*const of_handle[])(const redlock_stats_t *) = {
        redlock_stats_attempts, redlock_stats_acquired, redlock_stats_contended, redlock_stats_no_quorum,
        redlock_stats_released, redlock_stats_extended, redlock_stats_lost, redlock_stats_acquire_ns_sum,
    };
    static uint64_t (*const of_node[])(const redlock_stats_t *, size_t) = {
        redlock_stats_node_requests, redlock_stats_node_replies, redlock_stats_node_timeouts,
        redlock_stats_node_errors, redlock_stats_node_reconnects, redlock_stats_node_latency_ns_sum,
        redlock_stats_node_pending_releases,
    };
    struct fixture *f = *state;
    redlock_stats_t *stats = NULL;

    for (size_t i = 0; i < sizeof of_handle / sizeof *of_handle; i++)
        assert_int_equal(of_handle[i](NULL), 0);
    for (size_t i = 0; i < sizeof of_node / sizeof *of_node; i++)
        assert_int_equal(of_node[i](NULL, 0), 0);
    assert_int_equal(redlock_stats_node_count(NULL), 0);
    assert_null(redlock_stats_node_url(NULL, 0));
    assert_null(redlock_stats_node_note(NULL, 0));
    assert_int_equal(redlock_stats_node_is_up(NULL, 0), 0);

    OK(redlock_stats(f->rl, &stats, NULL));
    for (size_t i = 0; i < sizeof of_node / sizeof *of_node; i++) {
        assert_int_equal(of_node[i](stats, FIXTURE_NODES), 0);
        assert_int_equal(of_node[i](stats, SIZE_MAX), 0);
    }
    assert_null(redlock_stats_node_url(stats, SIZE_MAX));
    assert_int_equal(redlock_stats_node_is_up(stats, SIZE_MAX), 0);
    redlock_stats_free(stats);
}

static void every_text_is_there_also_for_numbers_that_mean_nothing(void **state)
{
    (void)state;
    assert_string_equal(redlock_status_text(1), "unknown status");
    assert_string_equal(redlock_status_text(REDLOCK_E_RUN_FAILED - 1), "unknown status");
    assert_string_equal(redlock_status_text(INT32_MIN), "unknown status");
    assert_string_equal(redlock_node_outcome_text(REDLOCK_NODE_PROTOCOL + 1), "unknown outcome");
    assert_string_equal(redlock_node_outcome_text(INT32_MAX), "unknown outcome");
    for (int32_t outcome = REDLOCK_NODE_NONE; outcome <= REDLOCK_NODE_PROTOCOL; outcome++)
        assert_string_not_equal(redlock_node_outcome_text(outcome), "unknown outcome");
    assert_string_equal(redlock_version(), REDLOCK_VERSION_STRING);
    assert_int_equal(redlock_version_number(), REDLOCK_VERSION_NUMBER);
    assert_int_equal(REDLOCK_VERSION_NUMBER, REDLOCK_VERSION_MAJOR * 1000000 + REDLOCK_VERSION_MINOR * 1000 +
                                                 REDLOCK_VERSION_PATCH);
}

static void a_quoted_name_is_one_printable_line_that_fits(void **state)
{
    static const char name[] = "a\n\x7f\xc2\x9b\xe2\x80\xa8\xff\0\xc3\xa9";
    char quoted[REDLOCK_QUOTED_NAME_SIZE];
    char smileys[4 * 80];
    (void)state;

    OK(redlock_quote_name(name, sizeof name - 1, quoted, sizeof quoted));
    assert_string_equal(quoted, "\"a\\n\\u{7f}\\u{9b}\\u{2028}\\xff\\0\xc3\xa9\"");
    INVALID(redlock_quote_name("abc", 3, quoted, 5));

    for (size_t at = 0; at < sizeof smileys; at++)
        smileys[at] = "\xf0\x9f\x99\x82"[at % 4];
    OK(redlock_quote_name(smileys, sizeof smileys, quoted, sizeof quoted));
    assert_int_equal(strlen(quoted), sizeof smileys + 2);
}

static void on_success_no_error_object_is_written(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("success");
    redlock_error_t *error = UNTOUCHED(redlock_error_t);
    redlock_lease_t *lease = NULL;
    redlock_inspection_t *inspect = NULL;
    redlock_stats_t *stats = NULL;
    redlock_t *rl = NULL;

    OK(redlock_new(cluster_urls(f->cluster), FIXTURE_NODES, NULL, &rl, &error));
    OK(redlock_wait_ready(f->rl, 1000, &error));
    OK(redlock_lock(f->rl, resource, 10000, 1000, &lease, &error));
    OK(redlock_extend(lease, 20000, &error));
    OK(redlock_extend_token(f->rl, resource, redlock_lease_token(lease, NULL), 20000, &error));
    OK(redlock_inspect(f->rl, resource, &inspect, &error));
    OK(redlock_stats(f->rl, &stats, &error));
    INVALID(redlock_unlock_within(lease, -2, NULL));
    OK(redlock_unlock(lease, &error));
    assert_ptr_equal(error, &untouched);
    redlock_stats_free(stats);
    redlock_inspection_free(inspect);
    redlock_lease_free(lease);
    redlock_free(rl);
}

static void cancellers_and_ends_refuse_what_makes_no_sense(void **state)
{
    struct fixture *f = *state;
    redlock_lease_t *lease = UNTOUCHED(redlock_lease_t);
    redlock_canceller_t *canceller = redlock_canceller_new();
    redlock_event_t *events[1];
    size_t count = 77;

    assert_non_null(canceller);
    assert_int_equal(redlock_canceller_is_cancelled(NULL), 0);
    assert_int_equal(redlock_canceller_is_cancelled(canceller), 0);
    INVALID(redlock_unlock_token_nowait_bytes(f->rl, "r", 1, "t", 0));
    INVALID(redlock_cancel_count(f->rl, 0, &count));
    assert_int_equal(count, 77);
    OK(redlock_cancel_count(f->rl, 1, NULL));
    REFUSES(redlock_wait_ready_cancellable, f->rl, -2, NULL);
    REFUSES(redlock_close, f->rl, 2, 0);
    REFUSES(redlock_close, f->rl, 0, -2);
    REFUSES(redlock_lock_bytes, f->rl, "r", 0, 1000, 0, &lease);
    assert_ptr_equal(lease, UNTOUCHED(redlock_lease_t));
    assert_int_equal(redlock_next_events(NULL, events, 1), 0);
    assert_int_equal(redlock_next_events(f->rl, NULL, 1), 0);
    assert_int_equal(redlock_next_events(f->rl, NULL, 0), 0);
    assert_null(redlock_event_take_error(NULL));
    assert_in_range(redlock_has_tls(), 0, 1);
    redlock_canceller_free(canceller);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_handle_cannot_be_made_of_nothing),
        cmocka_unit_test(a_lock_needs_a_resource_and_a_time),
        cmocka_unit_test(a_lease_that_is_null_is_over),
        cmocka_unit_test(the_functions_by_token_need_both_names),
        cmocka_unit_test(the_setters_of_a_request_refuse_what_is_out_of_range),
        cmocka_unit_test(an_event_that_is_null_is_no_event),
        cmocka_unit_test(a_wait_report_that_is_null_says_nothing),
        cmocka_unit_test(a_handle_that_is_null_answers_nothing),
        cmocka_unit_test(an_error_that_is_null_says_nothing),
        cmocka_unit_test(an_inspection_needs_a_resource),
        cmocka_unit_test(cancellers_and_ends_refuse_what_makes_no_sense),
        cmocka_unit_test(submitted_operations_are_checked_like_others),
        cmocka_unit_test(counters_that_are_null_are_zero),
        cmocka_unit_test(every_text_is_there_also_for_numbers_that_mean_nothing),
        cmocka_unit_test(a_quoted_name_is_one_printable_line_that_fits),
        cmocka_unit_test(on_success_no_error_object_is_written),
    };

    return cmocka_run_group_tests_name("arguments", tests, fixture_set_up, fixture_tear_down);
}
