/* Forks and the library's name lookups exclude each other, because a child would inherit the resolver's locks. This
 * program wraps getaddrinfo(), so that a test decides how long a lookup takes.
 *
 * valgrind-options: --leak-check=no: a child must not free what its parent's threads may have been changing */
#define _GNU_SOURCE
#include "support/fixture.h"

#include <dlfcn.h>
#include <netdb.h>
#include <pthread.h>
#include <resolv.h>
#include <stdatomic.h>
#include <stdio.h>
#include <unistd.h>

/* The limits that redlock.h documents. */
enum { MAX_WAIT_MS = 1000, MAX_LOOKUP_WAIT_MS = 250 };
enum { NO_DELAY = 0, SHORT_DELAY_MS = 100, ENDLESS_MS = 3600000 };

/* The second URL spells the host in capitals, and its lookup is never delayed. */
static char named_url[64], quick_url[64];

static _Atomic uint64_t lookup_delay_ms;
static atomic_int lookups_begun, lookups_running, lookup_threads_ended;
/* Whether the last lookup thread still had a resolver state when it ended. */
static atomic_bool has_left_resolver_open;
static pthread_key_t lookup_thread_key;

/* A fork calls this after the library's handler, at the time when the kernel would copy the process. */
static void (*_Atomic during_fork)(void);

int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints, struct addrinfo **found)
{
    int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **);
    uint64_t began_ms = cluster_now_ms();
    int result;

    *(void **)&real = dlsym(RTLD_NEXT, "getaddrinfo");
    pthread_setspecific(lookup_thread_key, &lookup_thread_key);
    lookups_running++;
    lookups_begun++;
    while (host[0] != 'L' && cluster_now_ms() - began_ms < lookup_delay_ms)
        cluster_sleep_ms(1);
    result = real(host, service, hints, found);
    lookups_running--;
    return result;
}

static void note_end_of_lookup_thread(void *unused)
{
    (void)unused;
    has_left_resolver_open = _res.nscount > 0;
    lookup_threads_ended++;
}

static void call_during_fork(void)
{
    void (*function)(void) = during_fork;

    if (function != NULL)
        function();
}

static void await_positive(const atomic_int *counter)
{
    while (*counter == 0)
        cluster_sleep_ms(1);
}

/* Returns NULL after a failure, because cmocka's assertions work only in the main thread of the parent. */
static redlock_t *new_named_handle(void)
{
    const char *url = named_url;
    redlock_options_t *options = fixture_options();
    redlock_t *rl = NULL;

    redlock_new(&url, 1, options, &rl, NULL);
    redlock_options_free(options);
    return rl;
}

static redlock_status_t connect_by_name(void)
{
    redlock_t *rl = new_named_handle();
    redlock_status_t status = redlock_wait_ready(rl, 10000 * (int64_t)cluster_slowness(), NULL);

    redlock_free(rl);
    return status;
}

/* Returns a handle whose lookup has entered getaddrinfo(). */
static redlock_t *begin_lookup(uint64_t delay_ms)
{
    redlock_t *rl;

    lookup_delay_ms = delay_ms;
    rl = new_named_handle();
    assert_non_null(rl);
    await_positive(&lookups_begun);
    return rl;
}

/* Connects several times, and returns the shortest time that it took. A busy machine can only make it longer. */
static uint64_t fastest_connection_ms(void)
{
    enum { ROUNDS = 10 };
    uint64_t fastest_ms = UINT64_MAX;

    for (int i = 0; i < ROUNDS; i++) {
        uint64_t began_ms = cluster_now_ms(), took_ms;

        if (connect_by_name() != REDLOCK_OK)
            return UINT64_MAX;
        took_ms = cluster_now_ms() - began_ms;
        fastest_ms = took_ms < fastest_ms ? took_ms : fastest_ms;
    }
    return fastest_ms;
}

/* When the latest lookups_at_fork() had copied the process. */
static uint64_t forked_ms;

/* Returns how many lookups were running in the copy of the process. */
static int lookups_at_fork(void)
{
    pid_t child = fork();

    if (child == 0)
        _exit(lookups_running);
    forked_ms = cluster_now_ms();
    assert_true(child > 0);
    return fixture_exit_code(child);
}

/* Returns how long fork() took. */
static uint64_t timed_fork_ms(void)
{
    uint64_t began_ms = cluster_now_ms(), took_ms;
    pid_t child = fork();

    if (child == 0)
        _exit(0);
    took_ms = cluster_now_ms() - began_ms;
    assert_true(child > 0);
    assert_int_equal(fixture_exit_code(child), 0);
    return took_ms;
}

/* On a very slow machine, the limit may end a wait that a test relies on. */
static bool has_limit_passed(uint64_t since_ms) { return cluster_now_ms() - since_ms >= MAX_WAIT_MS; }

static void a_fork_waits_for_a_running_lookup(void **state)
{
    uint64_t began_ms = cluster_now_ms();
    redlock_t *rl = begin_lookup(SHORT_DELAY_MS);

    (void)state;
    assert_true(lookups_at_fork() == 0 || has_limit_passed(began_ms));
    redlock_free(rl);
}

/* If each fork waited until the limit, they would take twice the time that is allowed here. */
static void a_fork_does_not_wait_after_a_lookup_has_ended(void **state)
{
    enum { FORKS = 10 };
    uint64_t total_ms = 0;

    (void)state;
    for (int i = 0; i < FORKS; i++) {
        OK(connect_by_name());
        total_ms += timed_fork_ms();
    }
    assert_in_range(total_ms, 0, cluster_slowness() * FORKS * MAX_WAIT_MS / 2);
}

static void a_hanging_lookup_delays_only_the_first_fork(void **state)
{
    enum { FORKS = 10 };
    uint64_t began_ms = cluster_now_ms(), total_ms = 0;
    redlock_t *rl = begin_lookup(ENDLESS_MS);

    (void)state;
    assert_int_equal(lookups_at_fork(), 1);
    assert_in_range(cluster_now_ms() - began_ms, MAX_WAIT_MS - 1, MAX_WAIT_MS + 3000 * cluster_slowness());
    for (int i = 0; i < FORKS; i++)
        total_ms += timed_fork_ms();
    assert_in_range(total_ms, 0, cluster_slowness() * FORKS * MAX_WAIT_MS / 2);
    redlock_free(rl);
}

static void a_lookup_that_has_ended_does_not_renew_the_wait_for_a_hanging_one(void **state)
{
    redlock_t *hanging = begin_lookup(ENDLESS_MS);
    redlock_options_t *options = fixture_options();
    const char *url = quick_url;
    uint64_t fastest_ms = UINT64_MAX;

    (void)state;
    timed_fork_ms();
    for (int i = 0; i < 5; i++) {
        redlock_t *rl = NULL;
        uint64_t took_ms;

        OK(redlock_new(&url, 1, options, &rl, NULL));
        OK(redlock_wait_ready(rl, 10000 * (int64_t)cluster_slowness(), NULL));
        took_ms = timed_fork_ms();
        fastest_ms = took_ms < fastest_ms ? took_ms : fastest_ms;
        redlock_free(rl);
    }
    assert_in_range(fastest_ms, 0, cluster_slowness() * MAX_WAIT_MS / 2);
    redlock_options_free(options);
    redlock_free(hanging);
}

/* A count that the child had inherited would delay each of its lookups, or each of its forks, until the limit. */
static void a_child_waits_for_no_fork_or_lookup_of_its_parent(void **state)
{
    enum { ROUNDS = 10 };
    redlock_t *rl;
    pid_t child;

    (void)state;
#if defined __SANITIZE_ADDRESS__ || defined __SANITIZE_THREAD__
    /* The sanitizers themselves may hang in such a child, as test_fork.c explains. */
    skip();
#endif
    rl = begin_lookup(ENDLESS_MS);
    child = fork();
    if (child == 0) {
        uint64_t began_ms;

        lookup_delay_ms = NO_DELAY;
        if (fastest_connection_ms() >= cluster_slowness() * MAX_LOOKUP_WAIT_MS)
            _exit(3);

        began_ms = cluster_now_ms();
        for (int i = 0; i < ROUNDS; i++) {
            if (connect_by_name() != REDLOCK_OK)
                _exit(1);
            if (fork() == 0)
                _exit(0);
        }
        _exit(cluster_now_ms() - began_ms < cluster_slowness() * ROUNDS * MAX_WAIT_MS / 2 ? 0 : 2);
    }
    assert_true(child > 0);
    assert_int_equal(fixture_exit_code(child), 0);
    redlock_free(rl);
}

static atomic_int forks_begun, connections_tried;

static void *connect_during_fork(void *status)
{
    await_positive(&forks_begun);
    *(redlock_status_t *)status = connect_by_name();
    connections_tried++;
    return NULL;
}

/* Forks while another thread connects, and returns how many lookups were running in the copy of the process. */
static int fork_beside_connection(void (*handler)(void))
{
    redlock_status_t status = REDLOCK_E_INTERNAL;
    pthread_t thread;
    int running;

    forks_begun = 0;
    connections_tried = 0;
    during_fork = handler;
    assert_int_equal(pthread_create(&thread, NULL, connect_during_fork, &status), 0);
    running = lookups_at_fork();
    pthread_join(thread, NULL);
    OK(status);
    return running;
}

static void copy_slowly(void)
{
    forks_begun++;
    cluster_sleep_ms(SHORT_DELAY_MS);
}

static void a_lookup_waits_for_a_fork_in_progress(void **state)
{
    uint64_t began_ms = cluster_now_ms();

    (void)state;
    lookup_delay_ms = (uint64_t)2 * SHORT_DELAY_MS;
    assert_true(fork_beside_connection(copy_slowly) == 0 || forked_ms - began_ms >= MAX_LOOKUP_WAIT_MS);
}

/* As a handler that takes a mutex, whose owner is in a call of the library. */
static void await_connection(void)
{
    forks_begun++;
    await_positive(&connections_tried);
}

static void a_fork_handler_that_waits_for_a_connection_causes_no_deadlock(void **state)
{
    (void)state;
    fork_beside_connection(await_connection);
}

static atomic_bool are_forks_over;

static void *fork_all_the_time(void *unused)
{
    while (!are_forks_over) {
        pid_t child = fork();

        if (child == 0)
            _exit(0);
        if (child > 0)
            fixture_exit_code(child);
    }
    return unused;
}

static void a_series_of_forks_does_not_hold_up_lookups(void **state)
{
    enum { THREADS = 2 };
    pthread_t threads[THREADS];
    uint64_t took_ms;

    (void)state;
    during_fork = copy_slowly;
    for (int i = 0; i < THREADS; i++)
        assert_int_equal(pthread_create(&threads[i], NULL, fork_all_the_time, NULL), 0);
    took_ms = fastest_connection_ms();
    are_forks_over = true;
    for (int i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);

    assert_in_range(took_ms, 0, cluster_slowness() * MAX_LOOKUP_WAIT_MS - 1);
}

static void *fork_while_cancelled(void *child)
{
    pthread_cancel(pthread_self());
    *(pid_t *)child = fork();
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, NULL);
    if (*(pid_t *)child == 0)
        _exit(0);
    return NULL;
}

static void a_waiting_fork_is_no_cancellation_point(void **state)
{
    redlock_t *rl = begin_lookup(SHORT_DELAY_MS);
    pid_t child = -1;
    pthread_t thread;

    (void)state;
    assert_int_equal(pthread_create(&thread, NULL, fork_while_cancelled, &child), 0);
    pthread_join(thread, NULL);
    assert_true(child > 0);
    assert_int_equal(fixture_exit_code(child), 0);
    redlock_free(rl);
}

/* glibc would take the resolver's lock to free that state, when forks no longer wait. */
static void a_lookup_thread_ends_without_a_resolver_state(void **state)
{
    (void)state;
    OK(connect_by_name());
    await_positive(&lookup_threads_ended);
    assert_false(has_left_resolver_open);
}

/* Ends the lookups of a test, which the next one would otherwise share. */
static int end_lookups(void **state)
{
    (void)state;
    during_fork = NULL;
    lookup_delay_ms = NO_DELAY;
    while (lookup_threads_ended < lookups_begun)
        cluster_sleep_ms(1);
    lookups_begun = 0;
    lookup_threads_ended = 0;
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(a_fork_waits_for_a_running_lookup, end_lookups),
        cmocka_unit_test_teardown(a_fork_does_not_wait_after_a_lookup_has_ended, end_lookups),
        cmocka_unit_test_teardown(a_hanging_lookup_delays_only_the_first_fork, end_lookups),
        cmocka_unit_test_teardown(a_lookup_that_has_ended_does_not_renew_the_wait_for_a_hanging_one, end_lookups),
        cmocka_unit_test_teardown(a_child_waits_for_no_fork_or_lookup_of_its_parent, end_lookups),
        cmocka_unit_test_teardown(a_lookup_waits_for_a_fork_in_progress, end_lookups),
        cmocka_unit_test_teardown(a_fork_handler_that_waits_for_a_connection_causes_no_deadlock, end_lookups),
        cmocka_unit_test_teardown(a_series_of_forks_does_not_hold_up_lookups, end_lookups),
        cmocka_unit_test_teardown(a_waiting_fork_is_no_cancellation_point, end_lookups),
        cmocka_unit_test_teardown(a_lookup_thread_ends_without_a_resolver_state, end_lookups),
    };
    cluster_t *cluster = cluster_start(1);
    int failed;

    snprintf(named_url, sizeof named_url, "redis://localhost:%u", (unsigned)cluster_port(cluster, 0));
    snprintf(quick_url, sizeof quick_url, "redis://LOCALHOST:%u", (unsigned)cluster_port(cluster, 0));
    pthread_key_create(&lookup_thread_key, note_end_of_lookup_thread);
    /* Before the library registers its handlers, because a fork calls the latest first. */
    pthread_atfork(call_during_fork, NULL, NULL);
    failed = cmocka_run_group_tests_name("fork_lookup", tests, NULL, NULL);
    cluster_end(cluster);
    return failed;
}
