/* A program that ignores the result of a setter gets no lock with other settings than it has asked for. */
#include "support/fixture.h"

#include <stdio.h>

static void expect_words(redlock_error_t *error, const char *words)
{
    if (strstr(redlock_error_message(error), words) == NULL)
        fail_msg("%s", redlock_error_message(error));
    redlock_error_free(error);
}

/* Every call that takes a request must refuse this one, and a copy of it too. */
static void expect_refusal(const redlock_t *rl, const redlock_request_t *request, const char *words)
{
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;

    fixture_refused(rl, redlock_request_copy(request), REDLOCK_E_INVALID, words);
    INVALID(redlock_submit_lock(rl, request, &error));
    expect_words(error, words);
    INVALID(redlock_lead(rl, request, NULL, &lease, &error));
    expect_words(error, words);
}

static void a_refused_name_fails_the_lock_until_all_names_are_replaced(void **state)
{
    const struct fixture *f = *state;
    redlock_request_t *request = redlock_request_for(f->rl, "stock/1");

    INVALID(redlock_request_add_resource(request, ""));
    OK(redlock_request_add_resource(request, "stock/2"));
    expect_refusal(f->rl, request, "the setter of resource has refused its value");

    OK(redlock_request_set_resource(request, "stock/1"));
    for (int item = 2; item <= 31; item++) {
        char name[32];

        (void)snprintf(name, sizeof name, "stock/%d", item);
        assert_int_equal(redlock_request_add_resource(request, name), item <= 30 ? REDLOCK_OK : REDLOCK_E_INVALID);
    }
    expect_refusal(f->rl, request, "at most 30 resources");

    OK(redlock_request_set_resource(request, cluster_resource("replaced")));
    fixture_release(fixture_lock(f->rl, request));
}

static void each_refused_setting_needs_a_valid_value_of_its_own(void **state)
{
    const struct fixture *f = *state;
    redlock_request_t *request = redlock_request_for(f->rl, cluster_resource("settings"));

    INVALID(redlock_request_set_min_hold_ms(request, UINT64_MAX));
    INVALID(redlock_request_set_ttl_ms(request, 0));
    expect_refusal(f->rl, request, "min_hold_ms");
    OK(redlock_request_set_min_hold_ms(request, 0));
    expect_refusal(f->rl, request, "ttl_ms is 0");
    OK(redlock_request_set_ttl_ms(request, 60000));
    fixture_release(fixture_lock(f->rl, request));
}

static void a_refused_option_fails_the_handle(void **state)
{
    const struct fixture *f = *state;
    redlock_options_t *options = fixture_options();
    redlock_error_t *error = NULL;
    redlock_t *rl = NULL;

    INVALID(redlock_options_set_min_replicas(options, 101));
    INVALID(redlock_new(cluster_urls(f->cluster), FIXTURE_NODES, options, &rl, &error));
    expect_words(error, "the setter of min_replicas has refused its value");
    OK(redlock_options_set_min_replicas(options, 0));
    redlock_free(fixture_handle(f->cluster, options));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_refused_name_fails_the_lock_until_all_names_are_replaced),
        cmocka_unit_test(each_refused_setting_needs_a_valid_value_of_its_own),
        cmocka_unit_test(a_refused_option_fails_the_handle),
    };

    return cmocka_run_group_tests_name("refusals", tests, fixture_set_up, fixture_tear_down);
}
