#define _GNU_SOURCE
#include "growth.h"

#include <malloc.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

#include "contestants.h"
#include "library.h"
#include "measure.h"

#define COUNT(array) (sizeof(array) / sizeof(array)[0])

enum {
    HELD_MAX = 100000,
    WAITERS_MAX = 1000,
    EXTENDED_MAX = 10000,
    EXTENDED_TTL_MS = 3000, /* extended about once a second */
};

enum upkeep {
    UPKEEP_NONE,
    UPKEEP_BUSY,    /* extended about once a second, and not watched */
    UPKEEP_WATCHED, /* auto-extension with its defaults, but none is due during the measurement */
};

/* Locks and unlocks on a handle that holds this many other leases. */
static int run_with(redlock_t *redlock, double seconds, struct round *out)
{
    struct samples samples;
    samples_init(&samples);
    uint64_t cpu = process_cpu_ns(), began = now_ns(), until = began + (uint64_t)(seconds * 1e9);
    int result = 0;
    for (uint64_t t0 = began; t0 < until && result == 0;) {
        redlock_lease_t *lease = NULL;
        redlock_error_t *error = NULL;
        if (redlock_lock(redlock, "bench:growth", TTL_MS, WAIT_MS, &lease, &error) != REDLOCK_OK ||
            redlock_unlock(lease, &error) != REDLOCK_OK)
            result = complain_of("a lock", error);
        redlock_lease_free(lease);
        uint64_t t1 = now_ns();
        samples_add(&samples, t1 - t0, t1 - t0);
        t0 = t1;
    }
    *out = samples_summarize(&samples, now_ns() - began, process_cpu_ns() - cpu);
    samples_free(&samples);
    return result;
}

/* Submits locks on resources of their own, 64 at a time, until `count` leases are held. */
static int hold(redlock_t *redlock, redlock_lease_t **held, unsigned from, unsigned count, enum upkeep upkeep)
{
    redlock_request_t *request = redlock_request_new();
    redlock_request_set_ttl_ms(request, upkeep == UPKEEP_BUSY ? EXTENDED_TTL_MS : 600000);
    redlock_request_set_auto_extend(request, upkeep != UPKEEP_NONE);
    redlock_request_set_watch(request, upkeep == UPKEEP_WATCHED);
    int result = 0;
    for (unsigned have = from, asked = from; have < count && result == 0;) {
        for (; asked < count && asked < have + 64; asked++) {
            char name[32];
            snprintf(name, sizeof name, "bench:held:%u", asked);
            redlock_request_set_resource(request, name);
            if (redlock_submit_lock(redlock, request, NULL) != REDLOCK_OK)
                result = -1;
        }
        redlock_process(redlock);
        for (redlock_event_t *event; (event = redlock_next_event(redlock)) != NULL; redlock_event_free(event)) {
            if (redlock_event_kind(event) != REDLOCK_EVENT_DONE)
                continue;
            if ((held[have] = redlock_event_take_lease(event)) == NULL)
                result = complain_of("redlock_submit_lock", redlock_event_take_error(event));
            else
                have++;
        }
    }
    redlock_request_free(request);
    return result;
}

/* The next measurement uses the same names, and half a million releases take many seconds on a busy machine. */
static int release_all(redlock_t *redlock)
{
    redlock_error_t *error = NULL;
    return redlock_close(redlock, 1, 120000, &error) == REDLOCK_OK ? 0 : complain_of("redlock_close", error);
}

/* `waiters` operations of one handle want the same lock. Each releases it at once. A sample is one turn. */
static int take_turns(redlock_t *redlock, unsigned waiters, struct samples *samples)
{
    static redlock_lease_t *lease[WAITERS_MAX];
    struct pollfd polled = {.fd = redlock_fd(redlock), .events = POLLIN};
    redlock_request_t *request = redlock_request_new();
    redlock_request_set_resource(request, "bench:queue");
    redlock_request_set_ttl_ms(request, TTL_MS);
    redlock_request_set_wait_ms(request, -1);
    int result = 0;
    for (unsigned i = 0; i < waiters && result == 0; i++) {
        redlock_request_set_tag(request, i + 1);
        result = redlock_submit_lock(redlock, request, NULL) == REDLOCK_OK ? 0 : -1;
    }
    uint64_t before = now_ns();
    for (unsigned released = 0; released < waiters && result == 0;) {
        poll(&polled, 1, -1);
        redlock_process(redlock);
        for (redlock_event_t *event; (event = redlock_next_event(redlock)) != NULL; redlock_event_free(event)) {
            if (redlock_event_kind(event) != REDLOCK_EVENT_DONE)
                continue;
            redlock_lease_t **mine = &lease[redlock_event_tag(event) - 1];
            if (redlock_event_operation(event) == REDLOCK_OPERATION_UNLOCK) {
                redlock_lease_free(*mine);
                released++;
            } else if ((*mine = redlock_event_take_lease(event)) == NULL) {
                result = complain_of("redlock_submit_lock", redlock_event_take_error(event));
            } else {
                uint64_t now = now_ns();
                samples_add(samples, now - before, now - before);
                before = now;
                redlock_submit_unlock(*mine, redlock_event_tag(event), NULL);
            }
        }
    }
    redlock_request_free(request);
    return result;
}

static void row(struct report *report, const char *name, const struct round *round)
{
    const struct cell cells[] = {
        {.what = "p50", .unit = " us", .value = round->p50_us},
        {.what = "client CPU", .unit = " us", .value = round->cpu_us_per_pair},
    };
    report_row(report, name, cells, COUNT(cells));
}

static int with_nodes(const struct node_set *nodes, double seconds, struct report *report)
{
    for (size_t count = 1; count <= nodes->count; count += 2) {
        struct node_set some = *nodes;
        struct round round;
        char name[48];
        some.count = count;
        redlock_t *redlock = handle_on(&some, NULL);
        int result = redlock == NULL ? -1 : run_with(redlock, seconds, &round);
        redlock_free(redlock);
        if (result != 0)
            return -1;
        snprintf(name, sizeof name, "%zu nodes", count);
        row(report, name, &round);
    }
    return 0;
}

static int with_leases(const struct node_set *nodes, double seconds, struct report *report)
{
    static const unsigned counts[] = {0, 100, 10000, HELD_MAX};
    static redlock_lease_t *held[HELD_MAX + 64];
    redlock_t *redlock = handle_on(nodes, NULL);
    int result = redlock == NULL ? -1 : 0;
    for (size_t i = 0; i < COUNT(counts) && result == 0; i++) {
        struct round round;
        char name[48];
        result = hold(redlock, held, i == 0 ? 0 : counts[i - 1], counts[i], UPKEEP_NONE);
        if (result != 0 || (result = run_with(redlock, seconds, &round)) != 0)
            break;
        snprintf(name, sizeof name, "%u other leases held", counts[i]);
        row(report, name, &round);
    }
    if (redlock != NULL && release_all(redlock) != 0)
        result = -1;
    for (size_t i = 0; i < HELD_MAX; i++)
        redlock_lease_free(held[i]);
    redlock_free(redlock);
    return result;
}

static int with_waiters(const struct node_set *nodes, double seconds, struct report *report)
{
    redlock_t *redlock = handle_on(nodes, NULL);
    int result = redlock == NULL ? -1 : 0;
    for (unsigned waiters = 1; waiters <= WAITERS_MAX && result == 0; waiters *= 10) {
        struct samples samples;
        samples_init(&samples);
        uint64_t cpu = process_cpu_ns(), began = now_ns(), until = began + (uint64_t)(seconds * 1e9);
        while (result == 0 && now_ns() < until)
            result = take_turns(redlock, waiters, &samples);
        struct round round = samples_summarize(&samples, now_ns() - began, process_cpu_ns() - cpu);
        samples_free(&samples);
        char name[48];
        snprintf(name, sizeof name, "waiters for one lock: %u", waiters);
        row(report, name, &round);
    }
    redlock_free(redlock);
    return result;
}

static uint64_t extensions(const redlock_t *redlock)
{
    redlock_stats_t *stats = NULL;
    uint64_t extended = redlock_stats(redlock, &stats, NULL) == REDLOCK_OK ? redlock_stats_extended(stats) : 0;
    redlock_stats_free(stats);
    return extended;
}

/* Runs the event loop, and fails if a lease is lost. */
static int keep(redlock_t *redlock, double seconds)
{
    struct pollfd polled = {.fd = redlock_fd(redlock), .events = POLLIN};
    int result = 0;
    for (uint64_t now, until = now_ns() + (uint64_t)(seconds * 1e9); result == 0 && (now = now_ns()) < until;) {
        poll(&polled, 1, (int)((until - now) / 1000000) + 1);
        redlock_process(redlock);
        for (redlock_event_t *event; (event = redlock_next_event(redlock)) != NULL; redlock_event_free(event)) {
            if (redlock_event_kind(event) == REDLOCK_EVENT_LEASE_LOST)
                result = complain_of("an extension", redlock_event_take_error(event));
        }
    }
    return result;
}

/* Leases that extend themselves, and nothing else. */
static int with_extensions(const struct node_set *nodes, double seconds, struct report *report)
{
    for (unsigned count = 1; count <= EXTENDED_MAX; count *= 100) {
        redlock_lease_t **held = calloc(count + 64, sizeof *held);
        redlock_t *redlock = handle_on(nodes, NULL);
        if (held == NULL || redlock == NULL)
            return -1;
        int result = hold(redlock, held, 0, count, UPKEEP_BUSY);
        uint64_t cpu = process_cpu_ns(), extended = extensions(redlock);
        if (result == 0)
            result = keep(redlock, seconds);
        cpu = process_cpu_ns() - cpu;
        extended = extensions(redlock) - extended;
        char name[48];
        snprintf(name, sizeof name, "leases that extend themselves: %u", count);
        const struct cell cells[] = {
            {.what = "extensions", .unit = " /s", .value = (double)extended / seconds},
            {.what = "client CPU", .unit = " us", .value = extended != 0 ? (double)cpu / 1e3 / (double)extended : 0},
        };
        report_row(report, name, cells, COUNT(cells));
        if (release_all(redlock) != 0)
            result = -1;
        for (unsigned i = 0; i < count; i++)
            redlock_lease_free(held[i]);
        free(held);
        redlock_free(redlock);
        if (result != 0)
            return -1;
    }
    return 0;
}

int growth_measure(const struct node_set *nodes, const struct node_set *most, double seconds, struct report *report)
{
    int result = with_nodes(most, seconds, report);
    if (result == 0)
        result = with_waiters(nodes, seconds, report);
    if (result == 0)
        result = with_leases(nodes, seconds, report);
    return result == 0 ? with_extensions(nodes, 10 * seconds, report) : result;
}

/* Includes the large blocks that malloc maps separately. */
static double allocated_bytes(void)
{
    struct mallinfo2 heap = mallinfo2();
    return (double)(heap.uordblks + heap.hblkhd);
}

int growth_measure_memory(const struct node_set *nodes, struct report *report)
{
    static redlock_lease_t *held[HELD_MAX];
    const struct node_set one = {.count = 1, .node = {nodes->node[0]}};
    redlock_t *redlock = handle_on(&one, NULL);
    if (redlock == NULL)
        return -1;
    double client_before = allocated_bytes();
    long server_before = node_used_memory(one.node);
    int result = 0;
    for (unsigned from = 0, count = HELD_MAX / 10; count <= HELD_MAX; from = count, count *= 10) {
        long server_after;
        /* A lease is not watched at once. */
        if (hold(redlock, held, from, count, UPKEEP_WATCHED) != 0 || keep(redlock, 2) != 0 || server_before < 0 ||
            (server_after = node_used_memory(one.node)) < 0) {
            result = -1;
            break;
        }
        char name[48];
        snprintf(name, sizeof name, "each of %u leases", count);
        const struct cell cells[] = {
            {.what = "client", .unit = " B", .value = (allocated_bytes() - client_before) / count},
            {.what = "server", .unit = " B", .value = (double)(server_after - server_before) / count},
        };
        report_row(report, name, cells, COUNT(cells));
    }
    if (release_all(redlock) != 0)
        result = -1;
    for (size_t i = 0; i < HELD_MAX; i++)
        redlock_lease_free(held[i]);
    redlock_free(redlock);
    return result;
}
