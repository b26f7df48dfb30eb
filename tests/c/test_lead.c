/* Leader election. tests/engine/terms.rs has the exact times. */
#include "support/fixture.h"

#include <signal.h>
#include <stdio.h>
#include <unistd.h>

struct candidate {
    redlock_t *rl;
    const char *resource;
    redlock_canceller_t *stop;
    redlock_lease_t *lease;
};

/* The TTL is so long that only a release frees the lock. */
static void *stand_by(void *argument)
{
    struct candidate *c = argument;
    redlock_request_t *request = redlock_request_for(c->rl, c->resource);
    redlock_status_t status;

    redlock_request_set_ttl_ms(request, 600000);
    status = redlock_lead(c->rl, request, c->stop, &c->lease, NULL);
    redlock_request_free(request);
    return (void *)(intptr_t)status;
}

static void *await_end(void *lease) { return (void *)(intptr_t)redlock_wait_term(lease, REDLOCK_NO_LIMIT, NULL); }
static void *close_and_release(void *rl) { return (void *)(intptr_t)redlock_close(rl, 1, 600000, NULL); }

static intptr_t result_of(pthread_t thread)
{
    void *status = NULL;

    assert_int_equal(pthread_join(thread, &status), 0);
    return (intptr_t)status;
}

static void says(redlock_error_t *error, const char *words)
{
    if (strstr(redlock_error_message(error), words) == NULL)
        fail_msg("%s", redlock_error_message(error));
    redlock_error_free(error);
}

static void refused(const redlock_t *rl, redlock_request_t *request, const char *words)
{
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;

    INVALID(redlock_lead(rl, request, NULL, &lease, &error));
    assert_null(lease);
    says(error, words);
    redlock_request_free(request);
}

static void misuse_gets_a_clear_error(void **state)
{
    struct fixture *f = *state;
    redlock_request_t *reader = redlock_request_for(f->rl, "name"), *semaphore = redlock_request_copy(reader);
    redlock_lease_t *plain = fixture_take(f->rl, cluster_resource("plain"), 60000);
    redlock_error_t *error = NULL;

    OK(redlock_request_set_shared(reader, 1));
    OK(redlock_request_set_limit(semaphore, 2));
    refused(f->rl, reader, "a read lock");
    refused(f->rl, semaphore, "a semaphore");
    refused(f->rl, redlock_request_for(f->rl, NULL), "request is NULL");
    refused(f->rl, redlock_request_for(NULL, "name"), "request is NULL");
    refused(f->rl, redlock_request_for(f->rl, ""), "empty");
    INVALID(redlock_wait_term(plain, 0, &error));
    says(error, "not from redlock_lead()");
    INVALID(redlock_wait_term(plain, -2, &error));
    says(error, "timeout_ms");
    fixture_release(plain);
}

/* The handle refuses every TTL, with a message that names it. */
static void has_ttls(const char *variable, const char *of_lock, const char *of_leader)
{
    redlock_options_t *options = redlock_options_new();
    redlock_request_t *request;
    redlock_t *rl = NULL;

    setenv("REDLOCK_TTL", variable, 1);
    OK(redlock_options_set_max_ttl_ms(options, 1000));
    OK(redlock_new_from_environment(options, &rl, NULL));
    fixture_refused(rl, redlock_request_for(rl, "name"), REDLOCK_E_INVALID, of_lock);
    refused(rl, redlock_request_for(rl, "name"), of_leader);
    request = redlock_request_for(rl, "name");
    OK(redlock_request_set_ttl_ms(request, 10000));
    refused(rl, request, "ttl_ms is 10000;");
    redlock_options_free(options);
    redlock_free(rl);
}

static void the_ttl_is_that_of_the_request_or_the_variable_or_the_default(void **state)
{
    setenv("REDLOCK_SERVERS", cluster_urls(((struct fixture *)*state)->cluster)[0], 1);
    has_ttls("", "ttl_ms is 10000;", "ttl_ms is 15000;");
    has_ttls("90s", "ttl_ms is 90000;", "ttl_ms is 90000;");
}

static void on_signal(int number) { (void)number; }

static void a_canceller_ends_both_waits_and_a_signal_neither(void **state)
{
    struct fixture *f = *state;
    struct candidate leader = { f->rl, cluster_resource("stop"), redlock_canceller_new(), NULL }, standby = leader;
    const struct sigaction action = { .sa_handler = on_signal };
    pthread_t leading, standing;

    sigaction(SIGUSR1, &action, NULL);
    assert_null(stand_by(&leader));
    leading = fixture_start_waiter(await_end, leader.lease);
    standing = fixture_start_waiter(stand_by, &standby);
    pthread_kill(leading, SIGUSR1);
    pthread_kill(standing, SIGUSR1);
    OK(redlock_wait_term(leader.lease, 100, NULL));
    OK(redlock_canceller_cancel(leader.stop));
    assert_int_equal(result_of(leading), REDLOCK_E_CANCELLED);
    assert_int_equal(result_of(standing), REDLOCK_E_CANCELLED);
    redlock_canceller_free(leader.stop);
    assert_int_equal(redlock_wait_term(leader.lease, 0, NULL), REDLOCK_E_CANCELLED);
    fixture_release(leader.lease);
}

static void a_forked_child_does_not_lead(void **state)
{
    struct fixture *f = *state;
    struct candidate leader = { f->rl, cluster_resource("fork"), NULL, NULL };
    pid_t child;

    assert_null(stand_by(&leader));
    child = fork();
    if (child == 0) {
        if ((intptr_t)await_end(leader.lease) == REDLOCK_E_FORKED && (intptr_t)stand_by(&leader) == REDLOCK_E_FORKED)
            execlp("true", "true", (char *)NULL); /* after an exit, valgrind would count the parent's memory as leaked */
        _exit(1);
    }
    assert_int_equal(fixture_exit_code(child), 0);
    OK(redlock_wait_term(leader.lease, 0, NULL));
    fixture_release(leader.lease);
}

static void a_close_waits_for_any_kind_of_release_by_the_leader(void **state)
{
    struct fixture *f = *state;

    for (int kind = 0; kind < 3; kind++) {
        struct candidate leader = { fixture_handle(f->cluster, NULL), cluster_resource("close"), NULL, NULL };
        const char *other = cluster_resource("other");
        redlock_lease_t *plain = fixture_take(leader.rl, other, 600000);
        pthread_t closer;

        assert_null(stand_by(&leader));
        assert_int_equal(pthread_create(&closer, NULL, close_and_release, leader.rl), 0);
        assert_int_equal((intptr_t)await_end(leader.lease), REDLOCK_E_CLOSED);
        assert_true(cluster_wait_holding(f->cluster, other, 0, 30000));
        assert_int_equal(cluster_holding(f->cluster, leader.resource), FIXTURE_NODES);
        assert_int_equal(kind == 0   ? redlock_unlock(leader.lease, NULL)
                         : kind == 1 ? redlock_unlock_nowait(leader.lease)
                                     : redlock_submit_unlock(leader.lease, 0, NULL),
                         REDLOCK_E_CLOSED);
        redlock_lease_free(leader.lease);
        OK(result_of(closer));
        assert_true(cluster_wait_holding(f->cluster, leader.resource, 0, 30000));
        redlock_lease_free(plain);
        redlock_free(leader.rl);
    }
}

static void a_close_may_meet_every_step_of_a_leader(void **state)
{
    struct fixture *f = *state;

    for (unsigned round = 0; round < cluster_rounds(300); round++) {
        struct candidate leader = { fixture_handle(f->cluster, NULL), cluster_resource("race"), NULL, NULL };
        pthread_t standing, closer;

        assert_int_equal(pthread_create(&standing, NULL, stand_by, &leader), 0);
        usleep(round * 137 % 1000);
        assert_int_equal(pthread_create(&closer, NULL, close_and_release, leader.rl), 0);
        if (result_of(standing) != REDLOCK_E_CLOSED) {
            assert_int_equal((intptr_t)await_end(leader.lease), REDLOCK_E_CLOSED);
            assert_true(cluster_holding(f->cluster, leader.resource) > FIXTURE_NODES / 2);
            redlock_unlock(leader.lease, NULL);
            redlock_lease_free(leader.lease);
        }
        OK(result_of(closer));
        assert_true(cluster_wait_holding(f->cluster, leader.resource, 0, 30000));
        redlock_free(leader.rl);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(misuse_gets_a_clear_error),
        cmocka_unit_test(the_ttl_is_that_of_the_request_or_the_variable_or_the_default),
        cmocka_unit_test(a_canceller_ends_both_waits_and_a_signal_neither),
        cmocka_unit_test(a_forked_child_does_not_lead),
        cmocka_unit_test(a_close_waits_for_any_kind_of_release_by_the_leader),
        cmocka_unit_test(a_close_may_meet_every_step_of_a_leader),
    };

    return cmocka_run_group_tests_name("lead", tests, fixture_set_up, fixture_tear_down);
}
