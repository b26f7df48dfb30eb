/* redlock_new_from_environment() and redlock_hold(). tests/cpp/test_conformance.cpp runs the table of the defaults with them. */
#include <stdio.h>

#include "support/fixture.h"

static int unset_variables(void **state)
{
    (void)state;
    return unsetenv("REDLOCK_SERVERS") | unsetenv("REDIS_URL") | unsetenv("REDLOCK_PASSWORD") | unsetenv("REDLOCK_MIN_REPLICAS") |
           unsetenv("REDLOCK_TTL") | unsetenv("REDLOCK_RESTART_GUARD");
}

/* Consumes the options. */
static redlock_t *from_environment(redlock_options_t *options)
{
    redlock_t *rl = NULL;

    OK(redlock_new_from_environment(options, &rl, NULL));
    redlock_options_free(options);
    return rl;
}

static void refused(redlock_status_t status, const char *words)
{
    redlock_t *rl = NULL;
    redlock_error_t *error = NULL;

    assert_int_equal(redlock_new_from_environment(NULL, &rl, &error), status);
    assert_null(rl);
    assert_non_null(strstr(redlock_error_message(error), words));
    redlock_error_free(error);
}

static void the_list_of_servers_wins_over_the_url_unless_it_is_empty(void **state)
{
    const char *const *urls = cluster_urls(((struct fixture *)*state)->cluster);
    char list[256];
    redlock_t *rl;

    setenv("REDLOCK_SERVERS", "", 1);
    refused(REDLOCK_E_INVALID, "set REDLOCK_SERVERS or REDIS_URL");
    setenv("REDLOCK_SERVERS", "\"\"", 1);
    refused(REDLOCK_E_INVALID, "set REDLOCK_SERVERS or REDIS_URL");
    setenv("REDIS_URL", urls[0], 1);
    rl = from_environment(NULL);
    assert_string_equal(redlock_node_url(rl, 0), urls[0]);
    redlock_free(rl);

    snprintf(list, sizeof list, "%s, %s %s\n", urls[1], urls[2], urls[3]);
    setenv("REDLOCK_SERVERS", list, 1);
    rl = from_environment(NULL);
    assert_string_equal(redlock_node_url(rl, 2), urls[3]);
    redlock_free(rl);

    setenv("REDLOCK_SERVERS", "\xff", 1);
    refused(REDLOCK_E_CONFIG, "REDLOCK_SERVERS is not UTF-8");
}

static redlock_status_t log_in(const char *variable, const char *option)
{
    redlock_options_t *options = fixture_options();
    redlock_status_t status;
    redlock_t *rl;

    setenv("REDLOCK_PASSWORD", variable, 1);
    OK(redlock_options_set_username(options, "app"));
    OK(redlock_options_set_password(options, option));
    rl = from_environment(options);
    status = redlock_wait_ready(rl, 30000, NULL);
    redlock_free(rl);
    return status;
}

static void the_password_applies_unless_the_options_have_one(void **state)
{
    const struct fixture *f = *state;

    free(cluster_cli(f->cluster, 0, "ACL", "SETUSER", "app", "on", ">secret", "~*", "+@all", NULL));
    setenv("REDIS_URL", cluster_urls(f->cluster)[0], 1);
    OK(log_in("secret\r\n", NULL));
    OK(log_in("wrong", "secret"));
    assert_int_equal(log_in("wrong", NULL), REDLOCK_E_CONFIG);
}

static void a_held_lock_is_extended(void **state)
{
    const struct fixture *f = *state;
    redlock_lease_t *lease = NULL, *second = NULL;
    redlock_t *rl;

    rl = fixture_handle(f->cluster, NULL);
    INVALID(redlock_hold(rl, "", 0, &lease, NULL));
    INVALID(redlock_hold(rl, "held", -2, &lease, NULL));
    OK(redlock_hold(rl, "held", 0, &lease, NULL));
    assert_in_range(redlock_lease_remaining_ms(lease), 5000, 10000);
    assert_int_equal(redlock_hold(rl, "held", 0, &second, NULL), REDLOCK_E_NOT_ACQUIRED);
    for (uint64_t first = redlock_lease_valid_until_ns(lease); redlock_lease_valid_until_ns(lease) < first + 1000000000;)
        OK(redlock_lease_wait_lost(lease, 50));
    fixture_release(lease);
    redlock_free(rl);
}

static void redlock_new_follows_the_variables_unless_their_options_are_set(void **state)
{
    const struct fixture *f = *state;
    redlock_options_t *options = redlock_options_new();
    redlock_lease_t *lease = NULL;
    redlock_t *rl = NULL;

    setenv("REDLOCK_TTL", "1h", 1);
    setenv("REDLOCK_MIN_REPLICAS", "yes", 1);
    setenv("REDLOCK_RESTART_GUARD", "no", 1);
    assert_int_equal(redlock_new(cluster_urls(f->cluster), 1, options, &rl, NULL), REDLOCK_E_CONFIG);
    OK(redlock_options_set_min_replicas(options, 0));
    assert_int_equal(redlock_new(cluster_urls(f->cluster), 1, options, &rl, NULL), REDLOCK_E_CONFIG);
    OK(redlock_options_default_restart_guard(options, "off", NULL));
    OK(redlock_new(cluster_urls(f->cluster), 1, options, &rl, NULL));
    OK(redlock_hold(rl, "long", 10000, &lease, NULL));
    assert_in_range(redlock_lease_remaining_ms(lease), 1800000, 3600000);
    fixture_release(lease);
    redlock_options_free(options);
    redlock_free(rl);
}

static void a_wrong_ttl_fails_only_the_locks_that_need_it(void **state)
{
    const struct fixture *f = *state;
    redlock_request_t *request;
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;
    redlock_t *rl = NULL;

    setenv("REDLOCK_TTL", "soon", 1);
    setenv("REDIS_URL", cluster_urls(f->cluster)[0], 1);
    assert_int_equal(redlock_new_from_environment(NULL, &rl, NULL), REDLOCK_E_CONFIG);

    rl = fixture_handle(f->cluster, NULL);
    assert_int_equal(redlock_hold(rl, "name", 0, &lease, NULL), REDLOCK_E_CONFIG);
    request = redlock_request_for(rl, "name");
    assert_int_equal(redlock_check_request(rl, request, NULL), REDLOCK_E_CONFIG);
    assert_int_equal(redlock_lock_request(rl, request, &lease, &error), REDLOCK_E_CONFIG);
    assert_non_null(strstr(redlock_error_message(error), "REDLOCK_TTL"));
    redlock_error_free(error);
    OK(redlock_request_set_ttl_ms(request, 10000));
    OK(redlock_check_request(rl, request, NULL));
    redlock_request_free(request);
    redlock_free(rl);
}

static void a_ttl_without_a_unit_is_reported_once_if_a_lock_needs_it(void **state)
{
    const struct fixture *f = *state;
    redlock_wait_report_t *report;
    redlock_t *rl;

    setenv("REDLOCK_TTL", "5000", 1);
    rl = fixture_handle(f->cluster, NULL);
    assert_null(redlock_next_report(rl));

    redlock_request_free(redlock_request_for(rl, "one"));
    redlock_request_free(redlock_request_for(rl, "other"));
    report = redlock_next_report(rl);
    assert_non_null(report);
    assert_non_null(strstr(redlock_wait_report_message(report), "REDLOCK_TTL is ignored"));
    assert_null(redlock_next_report(rl));
    redlock_wait_report_free(report);
    redlock_free(rl);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(the_list_of_servers_wins_over_the_url_unless_it_is_empty, unset_variables),
        cmocka_unit_test_setup(the_password_applies_unless_the_options_have_one, unset_variables),
        cmocka_unit_test_setup(a_held_lock_is_extended, unset_variables),
        cmocka_unit_test_setup(redlock_new_follows_the_variables_unless_their_options_are_set, unset_variables),
        cmocka_unit_test_setup(a_wrong_ttl_fails_only_the_locks_that_need_it, unset_variables),
        cmocka_unit_test_setup(a_ttl_without_a_unit_is_reported_once_if_a_lock_needs_it, unset_variables),
    };

    return cmocka_run_group_tests_name("environment", tests, fixture_set_up, fixture_tear_down);
}
