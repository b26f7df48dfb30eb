#define _GNU_SOURCE
#include "bursts.h"

#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>

#include "library.h"

#define BUSY_NAME "bench:burst"

enum { FACTOR = 10, BURST_WAIT_MS = 500 };

static const struct burst {
    const char *name;
    unsigned calls;
    bool chooses_token;
    bool waits; /* for one busy lock, instead of taking a lock of its own */
} BURSTS[] = {
    {"generated tokens", 2000, false, false},
    {"chosen tokens", 2000, true, false},
    {"waiters that time out", 10000, false, true},
};

static int submit(redlock_t *redlock, const struct burst *burst, unsigned calls)
{
    redlock_request_t *request = redlock_request_new();
    redlock_error_t *error = NULL;
    unsigned long long run = now_ns();
    int result = 0;
    redlock_request_set_ttl_ms(request, TTL_MS);
    redlock_request_set_watch(request, 0);
    redlock_request_set_wait_ms(request, burst->waits ? BURST_WAIT_MS : 0);
    for (unsigned i = 0; i < calls && result == 0; i++) {
        char name[64];
        snprintf(name, sizeof name, BUSY_NAME ":%llu:%u", run, i);
        redlock_request_set_resource(request, burst->waits ? BUSY_NAME : name);
        redlock_request_set_token(request, burst->chooses_token ? name : NULL);
        if (redlock_submit_lock(redlock, request, &error) != REDLOCK_OK)
            result = complain_of("redlock_submit_lock", error);
    }
    redlock_request_free(request);
    /* The worst case: all waits are over before the event loop has learnt that the lock is busy. */
    if (burst->waits)
        poll(NULL, 0, BURST_WAIT_MS);
    return result;
}

/* Waits for the end of all calls, and stores their leases in `held`. */
static int collect(redlock_t *redlock, const struct burst *burst, unsigned calls, redlock_lease_t **held)
{
    struct pollfd polled = {.fd = redlock_fd(redlock), .events = POLLIN};
    int result = 0;
    while (calls > 0 && result == 0) {
        poll(&polled, 1, -1);
        if (redlock_process(redlock) != REDLOCK_OK)
            return complain_of("redlock_process", NULL);
        for (redlock_event_t *event; result == 0 && (event = redlock_next_event(redlock)); redlock_event_free(event)) {
            if (redlock_event_kind(event) != REDLOCK_EVENT_DONE)
                continue;
            held[--calls] = redlock_event_take_lease(event);
            if ((redlock_event_status(event) == REDLOCK_OK) == burst->waits)
                result = complain_of(burst->name, redlock_event_take_error(event));
        }
    }
    return result;
}

static int run(const struct node_set *node, const struct burst *burst, unsigned calls, double *cpu_us_per_call)
{
    redlock_lease_t **held = calloc(calls, sizeof *held);
    if (held == NULL)
        return complain_of("calloc", NULL);
    redlock_t *redlock = handle_on(node, NULL);
    uint64_t cpu = process_cpu_ns();
    int result = redlock != NULL && submit(redlock, burst, calls) == 0 ? collect(redlock, burst, calls, held) : -1;
    *cpu_us_per_call = (double)(process_cpu_ns() - cpu) / 1e3 / calls;
    /* Their keys are left to expire. */
    for (unsigned i = 0; i < calls; i++)
        redlock_lease_free(held[i]);
    free(held);
    redlock_free(redlock);
    return result;
}

static int compare(const struct node_set *node, const struct burst *burst, unsigned rounds, struct report *report)
{
    double few[ROUNDS_MAX], many[ROUNDS_MAX];
    for (unsigned i = 0; i < rounds; i++) {
        if (run(node, burst, burst->calls, &few[i]) != 0 || run(node, burst, FACTOR * burst->calls, &many[i]) != 0)
            return -1;
    }
    double few_us = median(few, rounds), many_us = median(many, rounds);
    const struct cell cells[] = {
        {.what = "calls", .value = burst->calls},
        {.what = "each", .unit = " us", .value = few_us},
        {.what = "each of 10 x", .unit = " us", .value = many_us},
        {.what = "ratio", .value = many_us / few_us, .goal = GOAL_AT_MOST, .limit = 2.5},
    };
    report_row(report, burst->name, cells, sizeof cells / sizeof cells[0]);
    return 0;
}

int bursts_measure(const struct node_set *nodes, unsigned rounds, struct report *report)
{
    const struct node_set one = {.count = 1, .node = {nodes->node[0]}};
    redlock_t *holder = handle_on(&one, NULL);
    redlock_lease_t *busy = NULL;
    redlock_error_t *error = NULL;
    int result = redlock_hold(holder, BUSY_NAME, WAIT_MS, &busy, &error) == REDLOCK_OK ? 0 : complain_of("redlock_hold", error);
    for (size_t i = 0; i < sizeof BURSTS / sizeof BURSTS[0] && result == 0; i++)
        result = compare(&one, &BURSTS[i], rounds, report);
    redlock_unlock(busy, NULL);
    redlock_lease_free(busy);
    redlock_free(holder);
    return result;
}
