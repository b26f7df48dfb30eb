/* Forked children: the library refuses, never changes, and never waits for objects that belong to the parent.
 *
 * valgrind-options: --leak-check=no: a child must not free what its parent's threads may have been changing */
#define _GNU_SOURCE
#include "support/fixture.h"

#include <malloc.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/wait.h>
#include <unistd.h>

/* For use in a child, where cmocka's assertions would continue with the parent's tests. The exit code is the line of
 * the failed check. */
#define CHILD_EXPECTS(condition)              \
    do {                                      \
        if (!(condition))                     \
            _exit(1 + __LINE__ % 250);        \
    } while (0)

/* The alarm ends a child that hangs. */
static pid_t fork_with_alarm(void)
{
    pid_t child = fork();

    assert_true(child >= 0);
    if (child == 0)
        alarm((unsigned)(10 * cluster_slowness()));
    return child;
}

static void expect_forked_everywhere(const struct fixture *f, redlock_lease_t *lease, const char *resource)
{
    redlock_error_t *error = NULL;
    redlock_lease_t *other = NULL;
    redlock_inspection_t *inspect = NULL;
    redlock_stats_t *stats = NULL;

    CHILD_EXPECTS(redlock_unlock(lease, &error) == REDLOCK_E_FORKED);
    CHILD_EXPECTS(redlock_error_code(error) == REDLOCK_E_FORKED);
    redlock_error_free(error);
    CHILD_EXPECTS(redlock_extend(lease, 60000, NULL) == REDLOCK_E_FORKED);
    CHILD_EXPECTS(redlock_lock(f->rl, "other", 1000, -1, &other, NULL) == REDLOCK_E_FORKED);
    CHILD_EXPECTS(redlock_unlock_token(f->rl, resource, redlock_lease_token(lease, NULL), NULL) == REDLOCK_E_FORKED);
    CHILD_EXPECTS(redlock_extend_token(f->rl, resource, "t", 1000, NULL) == REDLOCK_E_FORKED);
    CHILD_EXPECTS(redlock_inspect(f->rl, resource, &inspect, NULL) == REDLOCK_E_FORKED);
    CHILD_EXPECTS(redlock_stats(f->rl, &stats, NULL) == REDLOCK_E_FORKED);
    CHILD_EXPECTS(redlock_wait_ready(f->rl, -1, NULL) == REDLOCK_E_FORKED);
    CHILD_EXPECTS(redlock_cancel(f->rl, 1) == REDLOCK_E_FORKED);
    CHILD_EXPECTS(redlock_node_count(f->rl) == FIXTURE_NODES);
    CHILD_EXPECTS(other == NULL && inspect == NULL && stats == NULL);
}

static void the_child_of_a_holder_cannot_release_what_its_parent_holds(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("holder");
    redlock_lease_t *lease = fixture_take(f->rl, resource, 60000);
    pid_t child = fork_with_alarm();

    if (child == 0) {
        expect_forked_everywhere(f, lease, resource);
        redlock_lease_free(lease);
        redlock_free(f->rl);
        _exit(0);
    }
    assert_int_equal(fixture_exit_code(child), 0);
    assert_true(cluster_wait_holding(f->cluster, resource, FIXTURE_NODES, 2000));
    assert_int_equal(redlock_lease_state(lease), REDLOCK_LEASE_HELD);
    OK(redlock_extend(lease, 70000, NULL));
    fixture_release(lease);
    assert_true(cluster_wait_holding(f->cluster, resource, 0, 2000));
}

/* A daemon closes all descriptors after the fork. Their numbers then belong to its own files. */
static void freeing_in_the_child_closes_no_file_and_tells_no_server(void **state)
{
    enum { FILES = 32 };
    struct fixture *f = *state;
    redlock_options_t *options = fixture_options();
    redlock_lease_t *lease;
    redlock_t *rl;
    pid_t child;

    redlock_options_set_client_name(options, "forker");
    rl = fixture_handle(f->cluster, options);
    assert_true(redlock_fd(rl) >= 0);
    lease = fixture_take(rl, cluster_resource("close"), 60000);
    child = fork_with_alarm();
    if (child == 0) {
        int files[FILES];

        for (int fd = 3; fd < 1024; fd++)
            close(fd);
        for (int i = 0; i < FILES; i++)
            CHILD_EXPECTS((files[i] = dup(STDERR_FILENO)) >= 0);
        redlock_free(rl);
        redlock_lease_free(lease);
        for (int i = 0; i < FILES; i++)
            CHILD_EXPECTS(close(files[i]) == 0);
        _exit(0);
    }
    assert_int_equal(fixture_exit_code(child), 0);
    for (size_t node = 0; node < FIXTURE_NODES; node++)
        assert_int_equal(fixture_connections(f->cluster, node, "forker"), 1);
    fixture_release(lease);
    redlock_free(rl);
}

static size_t memory_in_use(void)
{
#if defined(__GLIBC_PREREQ)
#if __GLIBC_PREREQ(2, 33)
    return mallinfo2().uordblks;
#endif
#endif
    return 0;
}

static void freeing_in_the_child_frees_the_memory(void **state)
{
    struct fixture *f = *state;
    size_t without = memory_in_use(), with;
    redlock_t *rl = fixture_handle(f->cluster, NULL);
    redlock_lease_t *lease = fixture_take(rl, cluster_resource("memory"), 60000);
    pid_t child;

    /* A child cannot free a handle on which the background thread was working, so let that thread fall asleep. */
    cluster_sleep_ms(200 * cluster_slowness());
    with = memory_in_use();
    child = fork_with_alarm();
    if (child == 0) {
        redlock_free(rl);
        redlock_lease_free(lease);
        /* Memory checkers replace malloc() and count nothing here. */
        CHILD_EXPECTS(with == without || memory_in_use() < without + (with - without) / 4);
        _exit(0);
    }
    assert_int_equal(fixture_exit_code(child), 0);
    fixture_release(lease);
    redlock_free(rl);
}

static void a_new_handle_in_the_child_works_beside_the_parents(void **state)
{
    struct fixture *f = *state;
    const char *resource = cluster_resource("fresh");
    redlock_lease_t *lease = NULL, *refused = NULL;
    char token[64];
    int pipe_fds[2];
    pid_t child;

#ifdef __SANITIZE_THREAD__
    /* ThreadSanitizer takes the child's background thread for that of the parent, and aborts. */
    skip();
#endif
    lease = fixture_take(f->rl, resource, 60000);
    assert_int_equal(pipe(pipe_fds), 0);
    child = fork_with_alarm();
    if (child == 0) {
        redlock_t *rl = NULL;
        redlock_lease_t *own = NULL;
        redlock_options_t *options = fixture_options();
        const char *text;

        redlock_free(f->rl);
        CHILD_EXPECTS(redlock_new(cluster_urls(f->cluster), FIXTURE_NODES, options, &rl, NULL) == REDLOCK_OK);
        CHILD_EXPECTS(redlock_lock(rl, resource, 60000, 0, &own, NULL) == REDLOCK_E_NOT_ACQUIRED);
        CHILD_EXPECTS(redlock_lock(rl, "of the child", 60000, 0, &own, NULL) == REDLOCK_OK);
        text = redlock_lease_token(own, NULL);
        CHILD_EXPECTS(write(pipe_fds[1], text, strlen(text)) == (ssize_t)strlen(text));
        CHILD_EXPECTS(redlock_unlock(own, NULL) == REDLOCK_OK);
        redlock_lease_free(own);
        redlock_lease_free(lease);
        redlock_free(rl);
        _exit(0);
    }
    assert_int_equal(fixture_exit_code(child), 0);
    memset(token, 0, sizeof token);
    assert_true(read(pipe_fds[0], token, sizeof token - 1) > 0);
    close(pipe_fds[0]);
    close(pipe_fds[1]);
    /* If the fork had copied the state of the random numbers, the parent would now get the same token as the child. */
    for (int i = 0; i < 3; i++) {
        refused = fixture_take(f->rl, cluster_resource("random"), 60000);
        assert_string_not_equal(redlock_lease_token(refused, NULL), token);
        fixture_release(refused);
    }
    fixture_release(lease);
}

struct churn {
    redlock_t *rl;
    atomic_bool is_over;
    atomic_int failure; /* the first status that was not REDLOCK_OK */
    char resource[160];
};

static void *take_and_give_back(void *argument)
{
    struct churn *churn = argument;

    while (!atomic_load(&churn->is_over)) {
        redlock_lease_t *lease = NULL;
        int status = redlock_lock(churn->rl, churn->resource, 60000, -1, &lease, NULL), none = REDLOCK_OK;

        if (status == REDLOCK_OK)
            status = redlock_unlock(lease, NULL);
        if (status != REDLOCK_OK)
            atomic_compare_exchange_strong(&churn->failure, &none, status);
        redlock_lease_free(lease);
    }
    return NULL;
}

static void a_child_never_hangs_whatever_the_parents_threads_were_doing(void **state)
{
    enum { THREADS = 6, FORKS = 2000 };
    struct fixture *f = *state;
    pthread_t threads[THREADS];
    struct churn churns[THREADS];
    int forks = (int)cluster_rounds(FORKS);

#if defined __SANITIZE_ADDRESS__ || defined __SANITIZE_THREAD__
    /* In a child, the allocator of GCC's AddressSanitizer may wait forever for a thread of the parent, and its
       ThreadSanitizer may take a new thread for one. */
    skip();
#endif
    for (int i = 0; i < THREADS; i++) {
        churns[i].rl = f->rl;
        atomic_init(&churns[i].is_over, false);
        atomic_init(&churns[i].failure, REDLOCK_OK);
        /* Some contend with each other, some do not. */
        snprintf(churns[i].resource, sizeof churns[i].resource, "churn-%d", i / 2);
        pthread_create(&threads[i], NULL, take_and_give_back, &churns[i]);
    }
    for (int i = 0; i < forks; i++) {
        redlock_lease_t *lease = fixture_take(f->rl, "held across the fork", 60000);
        pid_t child = fork_with_alarm();

        if (child == 0) {
            redlock_t *rl = NULL;
            redlock_lease_t *own = NULL;

            expect_forked_everywhere(f, lease, "held across the fork");
            redlock_lease_free(lease);
            redlock_free(f->rl);
            if (i % 4 == 0) {
                redlock_options_t *options = fixture_options();

                CHILD_EXPECTS(redlock_new(cluster_urls(f->cluster), FIXTURE_NODES, options, &rl, NULL) == REDLOCK_OK);
                CHILD_EXPECTS(redlock_lock(rl, "of the child", 60000, 5000, &own, NULL) == REDLOCK_OK);
                CHILD_EXPECTS(redlock_unlock(own, NULL) == REDLOCK_OK);
                redlock_free(rl);
                redlock_lease_free(own);
            }
            _exit(0);
        }
        assert_int_equal(fixture_exit_code(child), 0);
        fixture_release(lease);
    }
    for (int i = 0; i < THREADS; i++)
        atomic_store(&churns[i].is_over, true);
    for (int i = 0; i < THREADS; i++) {
        pthread_join(threads[i], NULL);
        assert_int_equal(churns[i].failure, REDLOCK_OK);
    }
}

/* The file gets the number of a descriptor through which the canceller wakes the parent's threads. */
static void a_canceller_writes_into_no_file_of_the_child(void **state)
{
    enum { FILES = 32 };
    struct fixture *f = *state;
    redlock_t *rl = fixture_handle(f->cluster, NULL);
    redlock_canceller_t *canceller = redlock_canceller_new();
    pid_t child;

    assert_true(redlock_fd(rl) >= 0);
    OK(redlock_wait_ready_cancellable(rl, 0, canceller, NULL));
    child = fork_with_alarm();
    if (child == 0) {
        FILE *files[FILES];

        redlock_free(rl);
        for (int i = 0; i < FILES; i++)
            CHILD_EXPECTS((files[i] = tmpfile()) != NULL);
        CHILD_EXPECTS(redlock_canceller_cancel(canceller) == REDLOCK_OK);
        for (int i = 0; i < FILES; i++)
            CHILD_EXPECTS(lseek(fileno(files[i]), 0, SEEK_END) == 0);
        _exit(0);
    }
    assert_int_equal(fixture_exit_code(child), 0);
    redlock_canceller_free(canceller);
    redlock_free(rl);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_child_of_a_holder_cannot_release_what_its_parent_holds),
        cmocka_unit_test(freeing_in_the_child_closes_no_file_and_tells_no_server),
        cmocka_unit_test(freeing_in_the_child_frees_the_memory),
        cmocka_unit_test(a_new_handle_in_the_child_works_beside_the_parents),
        cmocka_unit_test(a_child_never_hangs_whatever_the_parents_threads_were_doing),
        cmocka_unit_test(a_canceller_writes_into_no_file_of_the_child),
    };

    return cmocka_run_group_tests_name("fork", tests, fixture_set_up, fixture_tear_down);
}
