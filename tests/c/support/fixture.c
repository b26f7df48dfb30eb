#define _GNU_SOURCE
#include "fixture.h"

#include <dirent.h>
#include <errno.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

/* A server grants no lock in its first 750 ms, and tests that count keys want all. It rounds its uptime by up to a second. */
static void await_age(const cluster_t *cluster, size_t node)
{
    for (bool is_young = true; is_young;) {
        char *info = cluster_cli(cluster, node, "INFO", "server", NULL);

        is_young = strstr(info, "uptime_in_seconds:0\r") != NULL || strstr(info, "uptime_in_seconds:1\r") != NULL;
        free(info);
        if (is_young)
            cluster_sleep_ms(100);
    }
}

int fixture_set_up(void **state)
{
    struct fixture *f = calloc(1, sizeof *f);

    f->cluster = cluster_start(FIXTURE_NODES);
    for (size_t node = 0; node < FIXTURE_NODES; node++)
        await_age(f->cluster, node);
    f->rl = fixture_handle(f->cluster, NULL);
    *state = f;
    return 0;
}

int fixture_tear_down(void **state)
{
    struct fixture *f = *state;

    redlock_free(f->rl);
    cluster_end(f->cluster);
    free(f);
    return 0;
}

redlock_options_t *fixture_options(void)
{
    redlock_options_t *options = redlock_options_new();

    /* A full machine may let a healthy server wait for longer than the default of 100 ms. */
    redlock_options_set_node_timeout_ms(options, 3000 * cluster_slowness());
    redlock_options_set_stall_timeout_ms(options, 12000 * cluster_slowness());
    redlock_options_set_connect_timeout_ms(options, 3000 * cluster_slowness());
    return options;
}

/* A quorum is ready when this is asked; tests that count keys want all. */
static bool are_all_connected(const redlock_t *rl)
{
    redlock_stats_t *stats = NULL;
    size_t up = 0;

    if (redlock_stats(rl, &stats, NULL) != REDLOCK_OK)
        return false;
    for (size_t node = 0; node < redlock_stats_node_count(stats); node++)
        up += (size_t)redlock_stats_node_is_up(stats, node);
    redlock_stats_free(stats);
    return up == redlock_node_count(rl);
}

redlock_t *fixture_handle(const cluster_t *cluster, redlock_options_t *options)
{
    uint64_t end = cluster_now_ms() + 20000 * cluster_slowness();
    redlock_t *rl = NULL;
    redlock_error_t *error = NULL;

    if (options == NULL)
        options = fixture_options();
    if (redlock_new(cluster_urls(cluster), cluster_size(cluster), options, &rl, &error) != REDLOCK_OK)
        fail_msg("new: %s", redlock_error_message(error));
    if (redlock_wait_ready(rl, (int64_t)(20000 * cluster_slowness()), &error) != REDLOCK_OK)
        fail_msg("wait_ready: %s", redlock_error_message(error));
    while (!are_all_connected(rl)) {
        redlock_inspection_t *inspect = NULL;

        assert_true(cluster_now_ms() < end);
        /* Connections advance while somebody is inside. */
        redlock_inspect(rl, "connections", &inspect, NULL);
        redlock_inspection_free(inspect);
        cluster_sleep_ms(2);
    }
    redlock_options_free(options);
    return rl;
}

redlock_lease_t *fixture_take(const redlock_t *rl, const char *resource, uint64_t ttl_ms)
{
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;

    if (redlock_lock(rl, resource, ttl_ms, (int64_t)(20000 * cluster_slowness()), &lease, &error) != REDLOCK_OK)
        fail_msg("lock: %s", redlock_error_message(error));
    assert_non_null(lease);
    return lease;
}

redlock_request_t *fixture_request(uint64_t ttl_ms, int64_t wait_ms, const char *const *resources)
{
    redlock_request_t *request = redlock_request_new();

    for (; *resources != NULL; resources++)
        OK(redlock_request_add_resource(request, *resources));
    OK(redlock_request_set_ttl_ms(request, ttl_ms));
    OK(redlock_request_set_wait_ms(request, wait_ms));
    return request;
}

redlock_lease_t *fixture_lock(const redlock_t *rl, redlock_request_t *request)
{
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;

    if (redlock_lock_request(rl, request, &lease, &error) != REDLOCK_OK)
        fail_msg("lock: %s", redlock_error_message(error));
    redlock_request_free(request);
    return lease;
}

void fixture_refused(const redlock_t *rl, redlock_request_t *request, redlock_status_t status, const char *words)
{
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL, *checked = NULL;

    assert_int_equal(redlock_lock_request(rl, request, &lease, &error), status);
    if (strstr(redlock_error_message(error), words) == NULL)
        fail_msg("no \"%s\" in: %s", words, redlock_error_message(error));
    assert_null(lease);
    if (status == REDLOCK_E_INVALID) {
        assert_int_equal(redlock_check_request(rl, request, &checked), status);
        assert_string_equal(redlock_error_message(checked), redlock_error_message(error));
    } else {
        OK(redlock_check_request(rl, request, &checked));
    }
    redlock_error_free(checked);
    redlock_error_free(error);
    redlock_request_free(request);
}

void fixture_release(redlock_lease_t *lease)
{
    redlock_error_t *error = NULL;

    if (redlock_unlock(lease, &error) != REDLOCK_OK)
        fail_msg("unlock: %s", redlock_error_message(error));
    redlock_lease_free(lease);
}

void *fixture_unlock_soon(void *lease)
{
    cluster_sleep_ms(300);
    redlock_unlock(lease, NULL);
    return NULL;
}

struct waiter_start {
    void *(*run)(void *);
    void *argument;
    atomic_long thread_id;
};

static void *announce_and_run(void *argument)
{
    struct waiter_start *start = argument;
    void *(*run)(void *) = start->run;

    argument = start->argument;
    atomic_store(&start->thread_id, syscall(SYS_gettid));
    return run(argument);
}

static bool is_asleep(long thread_id)
{
    char path[64], state = 0;
    FILE *file;

    snprintf(path, sizeof path, "/proc/self/task/%ld/stat", thread_id);
    if ((file = fopen(path, "r")) == NULL)
        fail_msg("the thread has ended instead of waiting");
    assert_int_equal(fscanf(file, "%*d (%*[^)]) %c", &state), 1);
    fclose(file);
    return state == 'S';
}

pthread_t fixture_start_waiter(void *(*run)(void *), void *argument)
{
    struct waiter_start start = { .run = run, .argument = argument };
    pthread_t thread;

    assert_int_equal(pthread_create(&thread, NULL, announce_and_run, &start), 0);
    while (atomic_load(&start.thread_id) == 0)
        cluster_sleep_ms(1);
    /* A thread also sleeps for a moment when it needs a mutex, and under valgrind while another thread runs. */
    for (uint64_t seen = 0; seen < 5 * cluster_slowness(); cluster_sleep_ms(1))
        seen = is_asleep(atomic_load(&start.thread_id)) ? seen + 1 : 0;
    return thread;
}

size_t fixture_entries(const char *directory)
{
    size_t count = 0;
    DIR *open = opendir(directory);

    assert_non_null(open);
    while (readdir(open) != NULL)
        count++;
    closedir(open);
    return count;
}

void fixture_await_threads(size_t before)
{
    uint64_t end = cluster_now_ms() + 20000 * cluster_slowness();

    while (fixture_entries("/proc/self/task") > before) {
        if (cluster_now_ms() > end)
            fail_msg("a thread is left");
        cluster_sleep_ms(2);
    }
}

size_t fixture_connections(const cluster_t *cluster, size_t node, const char *name)
{
    char *list = cluster_cli(cluster, node, "CLIENT", "LIST", NULL), wanted[80];
    size_t count = 0;

    snprintf(wanted, sizeof wanted, " name=%s ", name);
    for (const char *at = list; (at = strstr(at, wanted)) != NULL; at++)
        count++;
    free(list);
    return count;
}

int fixture_exit_code(pid_t child)
{
    int status = 0;

    while (waitpid(child, &status, 0) < 0)
        assert_int_equal(errno, EINTR);
    return WIFEXITED(status) ? WEXITSTATUS(status) : 1000 + WTERMSIG(status);
}
