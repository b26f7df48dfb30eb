#define _GNU_SOURCE
#include "steps.h"

#include <poll.h>

struct progress *progress;
cluster_t *servers[NODES];
char tcp_urls[NODES][64], name_urls[NODES][64], unix_urls[NODES][128], tls_urls[NODES][64], refusing_url[64];
char ca_file[256];
struct shim_plan wanted;

const char *const *urls_of(char (*urls)[64])
{
    static const char *list[NODES];

    for (int i = 0; i < NODES; i++)
        list[i] = urls[i];
    return list;
}

void wrong(struct run *run, const char *what)
{
    if (run->what == NULL)
        run->what = what;
}

redlock_status_t note(struct run *run, const char *call, redlock_status_t status)
{
    uint64_t took = progress->waited_ms - run->began_ms;

    if (took > run->longest_ms)
        run->longest_ms = took;
    if (took > CALL_MS * cluster_slowness())
        wrong(run, "a call took too long");
    bool may_be_internal = wanted.kind == SHIM_EVENTFD || wanted.kind == SHIM_EPOLL_CREATE || wanted.kind == SHIM_EPOLL_CTL ||
                           wanted.kind == SHIM_TIMERFD_CREATE || wanted.kind == SHIM_THREAD;
    /* According to the header, REDLOCK_E_INTERNAL may also mean that the process has no free descriptor or thread. */
    if (status > 0 || status < REDLOCK_E_RUN_FAILED || (status == REDLOCK_E_INTERNAL && !may_be_internal) ||
        status == REDLOCK_E_FORKED) {
        fprintf(stderr, "%s returned %d\n", call, status);
        wrong(run, "a status that may not be");
    }
    if (status <= 0 && status > -STATUSES)
        progress->statuses[-status]++;
    run->status = status;
    return status;
}

void arm(void) { shim_arm(&wanted); }

redlock_options_t *options(void)
{
    redlock_options_t *made = redlock_options_new();

    redlock_options_set_node_timeout_ms(made, NODE_TIMEOUT_MS * cluster_slowness());
    redlock_options_set_stall_timeout_ms(made, 300);
    redlock_options_set_retry_delay_ms(made, 10);
    redlock_options_set_retry_jitter_ms(made, 5);
    redlock_options_set_tls_ca_file(made, ca_file[0] != '\0' ? ca_file : NULL);
    return made;
}

void open_with(struct run *run, const char *const *urls, redlock_options_t *made)
{
    TRY(redlock_new, urls, NODES, made, &run->rl);
    redlock_options_free(made);
}

/* Creates a handle that is connected before any call fails. */
void ready_with(struct run *run, redlock_options_t *made)
{
    open_with(run, urls_of(tcp_urls), made);
    for (int i = 0; i < 20; i++) {
        redlock_stats_t *stats = NULL;
        size_t up = 0;

        redlock_wait_ready(run->rl, 1000, NULL);
        redlock_stats(run->rl, &stats, NULL);
        for (size_t node = 0; node < NODES; node++)
            up += redlock_stats_node_is_up(stats, node) != 0;
        redlock_stats_free(stats);
        if (up == NODES)
            break;
        cluster_sleep_ms(2);
    }
    arm();
}
void ready(struct run *run) { ready_with(run, options()); }

redlock_lease_t *take(struct run *run, uint64_t ttl_ms, int64_t wait_ms)
{
    redlock_lease_t *lease = NULL;

    TRY(redlock_lock, run->rl, run->resource, ttl_ms, wait_ms, &lease);
    if ((lease != NULL) != (run->status == REDLOCK_OK))
        wrong(run, "a lease without success, or success without a lease");
    return lease;
}

void give_back(struct run *run, redlock_lease_t *lease)
{
    if (lease != NULL)
        TRY(redlock_unlock, lease);
    redlock_lease_free(lease);
}

redlock_request_t *request(struct run *run, uint64_t ttl_ms, int64_t wait_ms)
{
    redlock_request_t *made = redlock_request_new();

    redlock_request_set_resource(made, run->resource);
    redlock_request_set_ttl_ms(made, ttl_ms);
    redlock_request_set_wait_ms(made, wait_ms);
    return made;
}

redlock_lease_t *take_by(struct run *run, redlock_request_t *made)
{
    redlock_lease_t *lease = NULL;

    TRY(redlock_lock_request, run->rl, made, &lease);
    redlock_request_free(made);
    return lease;
}

/* Sets or removes another holder's key on every node, without the library. */
void strangers(struct run *run, bool hold, const char *ttl_ms)
{
    for (int i = 0; i < NODES; i++)
        free(hold ? cluster_cli(servers[i], 0, "SET", run->resource, "stranger", "PX", ttl_ms, NULL)
                  : cluster_cli(servers[i], 0, "DEL", run->resource, NULL));
}

void start(struct helper *helper, void *(*work)(void *))
{
    if (pthread_create(&helper->thread, NULL, work, helper) != 0)
        abort();
}

void *delete_later(void *argument)
{
    struct helper *helper = argument;

    cluster_sleep_ms(helper->after_ms);
    strangers(helper->run, false, NULL);
    return NULL;
}

void *cancel_later(void *argument)
{
    struct helper *helper = argument;

    cluster_sleep_ms(helper->after_ms);
    if (helper->canceller != NULL)
        redlock_canceller_cancel(helper->canceller);
    else
        redlock_cancel(helper->run->rl, 7);
    return NULL;
}

void *unlock_later(void *argument)
{
    struct helper *helper = argument;

    cluster_sleep_ms(helper->after_ms);
    redlock_unlock(helper->lease, NULL);
    return NULL;
}

void *lock_beside(void *argument)
{
    struct helper *helper = argument;
    redlock_lease_t *lease = NULL;

    for (int i = 0; i < 3; i++) {
        lease = NULL;
        redlock_status_t status = redlock_lock(helper->run->rl, helper->run->resource, TTL_MS, 500, &lease, NULL);
        if (status == REDLOCK_E_INTERNAL)
            wrong(helper->run, "REDLOCK_E_INTERNAL in a thread");
        if (lease != NULL)
            redlock_unlock(lease, NULL);
        redlock_lease_free(lease);
    }
    return NULL;
}

/* Runs the loop until `done` operations have ended or the time is over. Counts extensions and losses. */
int drive(struct run *run, int done, uint64_t for_ms, redlock_lease_t **lease)
{
    uint64_t end = progress->waited_ms + for_ms;
    int ended = 0;

    while (ended < done && progress->waited_ms < end) {
        int64_t timeout = redlock_timeout_ms(run->rl);
        int fd = redlock_fd(run->rl);
        redlock_event_t *event;

        /* A loop without a descriptor (REDLOCK_E_INTERNAL: none is free) may call redlock_next_event at intervals. */
        if (fd >= 0)
            poll(&(struct pollfd){ .fd = fd, .events = POLLIN }, 1, timeout < 0 || timeout > 20 ? 20 : (int)timeout);
        else
            cluster_sleep_ms(1);
        CALL(redlock_process, run->rl);
        while ((event = redlock_next_event(run->rl)) != NULL) {
            if (redlock_event_kind(event) == REDLOCK_EVENT_DONE) {
                note(run, "an operation", redlock_event_status(event));
                ended++;
            }
            redlock_lease_t *taken = redlock_event_take_lease(event);
            if (taken != NULL && lease != NULL)
                *lease = taken;
            redlock_inspection_free(redlock_event_take_inspection(event));
            redlock_event_free(event);
        }
    }
    return ended;
}

void must_end(struct run *run, int done, redlock_lease_t **lease)
{
    run->began_ms = progress->waited_ms;
    if (drive(run, done, CALL_MS, lease) < done)
        wrong(run, "a submitted operation has no end");
}
