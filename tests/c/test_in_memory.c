/* memory://per-process from C. The suites for valgrind and the sanitizers also check what its nodes leave behind. */
#include "support/fixture.h"

#include <poll.h>
#include <stdatomic.h>
#include <sys/wait.h>
#include <unistd.h>

#define LONG_MS 600000

static redlock_t *in_memory(const char *url)
{
    redlock_t *rl = NULL;

    OK(redlock_new(&url, 1, NULL, &rl, NULL));
    return rl;
}

static int warnings(const redlock_t *rl)
{
    redlock_wait_report_t *report;
    int count = 0;

    for (; (report = redlock_next_report(rl)) != NULL; redlock_wait_report_free(report))
        count += redlock_wait_report_reason(report) == REDLOCK_REPORT_IN_MEMORY && redlock_wait_report_level(report) == REDLOCK_LEVEL_WARNING &&
                 strstr(redlock_wait_report_message(report), "no other process") != NULL;
    return count;
}

static void the_first_lock_of_the_process_is_reported(void **state)
{
    (void)state;
    for (int round = 0; round < 2; round++) {
        redlock_t *rl = in_memory("memory://per-process");

        assert_int_equal(warnings(rl), 0);
        fixture_release(fixture_take(rl, "job", LONG_MS));
        assert_int_equal(warnings(rl), round == 0);
        redlock_free(rl);
    }
}

static void a_release_wakes_an_event_loop(void **state)
{
    redlock_t *holder = in_memory("memory://per-process/loop"), *rl = in_memory("memory://per-process/loop");
    redlock_lease_t *held = fixture_take(holder, "job", LONG_MS);
    redlock_request_t *request = REQUEST(LONG_MS, -1, "job");
    struct pollfd watched = { redlock_fd(rl), POLLIN, 0 };
    redlock_event_t *event;
    pthread_t releaser;

    (void)state;
    OK(redlock_submit_lock(rl, request, NULL));
    assert_int_equal(pthread_create(&releaser, NULL, fixture_unlock_soon, held), 0);
    while ((event = redlock_next_event(rl)) == NULL || redlock_event_kind(event) != REDLOCK_EVENT_DONE) {
        if (event == NULL) {
            assert_int_equal(poll(&watched, 1, 30000), 1);
            OK(redlock_process(rl));
        }
        redlock_event_free(event);
    }
    OK(redlock_event_status(event));
    fixture_release(redlock_event_take_lease(event));
    pthread_join(releaser, NULL);
    redlock_event_free(event);
    redlock_request_free(request);
    redlock_lease_free(held);
    redlock_free(rl);
    redlock_free(holder);
}

/* The counter keeps its node until the process ends, and valgrind must not take that for a leak. */
static void a_fencing_counter_outlives_the_handles(void **state)
{
    uint64_t fences[2];

    (void)state;
    for (int round = 0; round < 2; round++) {
        redlock_t *rl = in_memory("memory://per-process/fenced");
        redlock_request_t *request = REQUEST(LONG_MS, 0, "job");
        redlock_lease_t *lease;

        OK(redlock_request_set_fence(request, 1));
        lease = fixture_lock(rl, request);
        fences[round] = redlock_lease_fence(lease);
        fixture_release(lease);
        redlock_free(rl);
    }
    assert_true(0 < fences[0] && fences[0] < fences[1]);
}

static void a_reset_frees_a_lock_that_was_left_held(void **state)
{
    const char *urls[] = { "memory://per-process/reset", NULL };
    redlock_t *rl = in_memory(urls[0]);

    (void)state;
    for (int round = 0; round < 2; round++) {
        redlock_lease_t *left = fixture_take(rl, "job", LONG_MS), *next = NULL;

        assert_int_equal(redlock_reset_memory("", NULL), REDLOCK_E_INVALID);
        assert_int_equal(redlock_reset_memory("memory://per-process/\xff", NULL), REDLOCK_E_INVALID);
        assert_int_equal(redlock_lock(rl, "job", LONG_MS, 0, &next, NULL), REDLOCK_E_NOT_ACQUIRED);
        OK(redlock_reset_memory(urls[round], NULL));
        OK(redlock_lock(rl, "job", LONG_MS, 0, &next, NULL));
        assert_int_equal(redlock_unlock(left, NULL), REDLOCK_E_LOST);
        redlock_lease_free(left);
        fixture_release(next);
    }
    redlock_free(rl);
}

static atomic_bool is_over;

static void *use_the_node(void *url)
{
    while (!is_over) {
        redlock_t *rl = in_memory(url);

        fixture_release(fixture_take(rl, "busy", LONG_MS));
        OK(redlock_reset_memory(url, NULL));
        redlock_free(rl);
    }
    return NULL;
}

/* Returns whether a forked child, and its descendants down to this depth, get the lock "held" and a warning of their own, and can reset it.
 * Each one ends with exec, because it cannot free what its parent's threads own, and valgrind would report that. */
static bool descendants_start_empty(const char *url, redlock_t *inherited, int depth)
{
    pid_t child = fork();
    int status = -1;

    if (child == 0) {
        redlock_t *rl = NULL;
        redlock_lease_t *lease = NULL;
        bool is_right;

        alarm((unsigned)(20 * cluster_slowness()));
        redlock_free(inherited);
        is_right = redlock_new(&url, 1, NULL, &rl, NULL) == REDLOCK_OK && redlock_lock(rl, "held", LONG_MS, 0, &lease, NULL) == REDLOCK_OK &&
                   warnings(rl) == 1 && (depth == 1 || descendants_start_empty(url, rl, depth - 1));
        is_right = is_right && redlock_reset_memory(NULL, NULL) == REDLOCK_OK && redlock_unlock(lease, NULL) == REDLOCK_E_LOST;
        execl("/bin/sh", "sh", "-c", is_right ? "true" : "false", (char *)NULL);
        _exit(127);
    }
    return child > 0 && waitpid(child, &status, 0) == child && status == 0;
}

static void a_forked_child_starts_with_empty_nodes(void **state)
{
    const char *url = "memory://per-process/forked";
    redlock_t *rl = in_memory(url);
    redlock_lease_t *held = fixture_take(rl, "held", LONG_MS);

    (void)state;
    assert_true(descendants_start_empty(url, rl, 10));
    fixture_release(held);
    redlock_free(rl);
}

static void a_child_does_not_wait_for_a_thread_of_its_parent(void **state)
{
    static char url[] = "memory://per-process/busy";
    redlock_t *rl;
    pthread_t thread;

    (void)state;
#if defined __SANITIZE_ADDRESS__ || defined __SANITIZE_THREAD__
    /* The sanitizers themselves may hang in such a child, as test_fork.c explains. */
    skip();
#endif
    rl = in_memory(url);
    assert_int_equal(pthread_create(&thread, NULL, use_the_node, url), 0);
    for (unsigned round = 0; round < cluster_rounds(200); round++)
        assert_true(descendants_start_empty(url, rl, 1));
    is_over = true;
    pthread_join(thread, NULL);
    redlock_free(rl);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_first_lock_of_the_process_is_reported),
        cmocka_unit_test(a_release_wakes_an_event_loop),
        cmocka_unit_test(a_fencing_counter_outlives_the_handles),
        cmocka_unit_test(a_reset_frees_a_lock_that_was_left_held),
        cmocka_unit_test(a_forked_child_starts_with_empty_nodes),
        cmocka_unit_test(a_child_does_not_wait_for_a_thread_of_its_parent),
    };

    return cmocka_run_group_tests_name("in memory", tests, NULL, NULL);
}
