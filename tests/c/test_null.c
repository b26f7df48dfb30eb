/* Passes NULL and huge texts to every function. tests/c/null-calls generates the calls from the description of the header,
 * so that no new function can be forgotten. test_arguments.c checks the values that functions return for an object that is
 * NULL. */
#include <sys/resource.h>

#include "support/fixture.h"

/* Every output of a call points here, and no call may write it. */
static _Alignas(max_align_t) char output[64];

static void expect(bool holds, const char *call, const char *otherwise)
{
    if (!holds)
        fail_msg("%s %s", call, otherwise);
    for (size_t i = 0; i < sizeof output; i++)
        if (output[i] != 'o')
            fail_msg("%s writes an output", call);
}

static void expect_explanation(redlock_error_t **error, const char *call)
{
    expect(redlock_error_code(*error) == REDLOCK_E_INVALID && redlock_error_node_count(*error) == 0, call, "has a wrong error");
    expect(strstr(redlock_error_message(*error), "is NULL") != NULL, call, redlock_error_message(*error));
    redlock_error_free(*error);
    *error = NULL;
}

#define REFUSED(call, result) expect((call) == (result), #call, "is not refused")
#define EXPLAINED(call) (REFUSED(call, REDLOCK_E_INVALID), expect_explanation(&error, #call))
#define ACCEPTED(call) ((void)(call), expect(true, #call, ""))

static void null_is_refused_where_the_header_forbids_it_and_harmless_elsewhere(void **state)
{
    struct fixture *f = *state;
    const char *const *urls = cluster_urls(f->cluster);
    redlock_t *rl = f->rl;
    redlock_options_t *options = redlock_options_new();
    redlock_request_t *request = REQUEST(30000, 0, "x");
    redlock_canceller_t *canceller = redlock_canceller_new();
    redlock_error_t *error = NULL;

    memset(output, 'o', sizeof output);
#include "null_calls.h"
    assert_int_equal(cluster_holding(f->cluster, "x"), 0);
    redlock_canceller_free(canceller);
    redlock_request_free(request);
    redlock_options_free(options);
}

static long peak_memory(void)
{
    struct rusage usage;

    assert_int_equal(getrusage(RUSAGE_SELF, &usage), 0);
    return usage.ru_maxrss;
}

/* A copy would abort a process whose memory is limited. Sanitizers do not work under such a limit, so this test looks at
 * the peak instead. */
static void a_huge_text_is_never_copied(void **state)
{
    enum { HUGE_BYTES = 64 << 20 };
    struct fixture *f = *state;
    redlock_t *rl = f->rl;
    redlock_options_t *options = redlock_options_new();
    redlock_request_t *request = REQUEST(30000, 0, "x");
    long peak = peak_memory(), one_copy;
    char *text = calloc(HUGE_BYTES + 1, 1);
    const char *huge = text;

    assert_non_null(text);
    memset(output, 'o', sizeof output);
    memset(text, 'a', HUGE_BYTES);
    assert_int_equal(strlen(text), HUGE_BYTES);
    one_copy = peak_memory() - peak;
#define HUGE_CALL(call, result) \
    (peak = peak_memory(), expect((call) == (result), #call, "has a wrong result"), \
     expect(peak_memory() - peak <= one_copy / 2, #call, "copies the text"))
    /* Once as UTF-8, and once as a text that would have to be converted. */
    for (int round = 0; round < 2; round++, text[0] = '\xff') {
#include "null_calls.h"
    }
    free(text);
    redlock_request_free(request);
    redlock_options_free(options);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(null_is_refused_where_the_header_forbids_it_and_harmless_elsewhere),
        cmocka_unit_test(a_huge_text_is_never_copied),
    };

    /* Otherwise redlock_new_from_environment() would connect to these servers. */
    unsetenv("REDLOCK_SERVERS");
    unsetenv("REDIS_URL");
    return cmocka_run_group_tests_name("null", tests, fixture_set_up, fixture_tear_down);
}
