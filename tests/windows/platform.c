/* What the library does differently on Windows: its descriptor, its clock, and the errors of its sockets. */
#include <winsock2.h>

#include "check.h"
#include "loop_demo.h"

#define PATIENCE_MS 60000

static int is_readable(const redlock_t *rl, int wait_ms)
{
    WSAPOLLFD watched = { (SOCKET)redlock_fd(rl), POLLRDNORM, 0 };
    int ready = WSAPoll(&watched, 1, wait_ms);

    CHECK(ready >= 0);
    return ready;
}

static redlock_event_t *next_result(const redlock_t *rl)
{
    for (;;) {
        redlock_event_t *event = redlock_next_event(rl);

        if (event == NULL)
            CHECK(is_readable(rl, PATIENCE_MS) && redlock_process(rl) == REDLOCK_OK);
        else if (redlock_event_kind(event) == REDLOCK_EVENT_DONE)
            return event;
        redlock_event_free(event);
    }
}

static redlock_lease_t *locked(const redlock_t *rl, const char *resource)
{
    redlock_lease_t *lease = NULL;

    CHECK(redlock_lock(rl, resource, 2 * PATIENCE_MS, PATIENCE_MS, &lease, NULL) == REDLOCK_OK);
    return lease;
}

static void unlock(redlock_lease_t *lease)
{
    CHECK(redlock_unlock(lease, NULL) == REDLOCK_OK);
    redlock_lease_free(lease);
}

static void do_nothing(void *context)
{
    (void)context;
}

static void a_loop_runs_operations_and_then_sleeps(example_nodes_t nodes)
{
    demo_t demo = { example_connect(nodes), { NULL }, 0, 0, do_nothing, NULL };

    demo_begin(&demo);
    while (demo.running > 0) {
        redlock_event_t *event = next_result(demo.rl);

        demo_on_event(event, &demo);
        redlock_event_free(event);
    }
    CHECK(demo.failures == 0);
    /* Late replies and timers may wake it a few more times. */
    for (int turns = 0; is_readable(demo.rl, 300); turns++) {
        redlock_event_t *event;

        CHECK(turns < 100 && redlock_process(demo.rl) == REDLOCK_OK);
        while ((event = redlock_next_event(demo.rl)) != NULL)
            redlock_event_free(event);
    }
    redlock_free(demo.rl);
}

static DWORD WINAPI cancel_soon(void *canceller)
{
    Sleep(300);
    return (DWORD)redlock_canceller_cancel(canceller);
}

/* This is how a handler of Ctrl-C ends a wait. */
static void another_thread_cancels_a_wait(example_nodes_t nodes, int is_in_loop)
{
    redlock_t *rl = example_connect(nodes);
    redlock_lease_t *holder = locked(rl, "windows/cancelled"), *second = NULL;
    redlock_canceller_t *canceller = redlock_canceller_new();
    redlock_request_t *request = redlock_request_new();
    HANDLE thread = CreateThread(NULL, 0, cancel_soon, canceller, 0, NULL);

    redlock_request_set_resource(request, "windows/cancelled");
    redlock_request_set_ttl_ms(request, 10000);
    redlock_request_set_wait_ms(request, PATIENCE_MS);
    redlock_request_set_canceller(request, canceller);
    if (is_in_loop) {
        redlock_event_t *event;

        CHECK(redlock_submit_lock(rl, request, NULL) == REDLOCK_OK);
        event = next_result(rl);
        CHECK(redlock_event_status(event) == REDLOCK_E_CANCELLED);
        redlock_event_free(event);
    } else {
        CHECK(redlock_lock_request(rl, request, &second, NULL) == REDLOCK_E_CANCELLED);
    }
    CHECK(WaitForSingleObject(thread, PATIENCE_MS) == WAIT_OBJECT_0 && CloseHandle(thread));
    redlock_request_free(request);
    redlock_canceller_free(canceller);
    unlock(holder);
    redlock_free(rl);
}

static void a_deadline_is_on_the_performance_counter(example_nodes_t nodes)
{
    redlock_t *rl = example_connect(nodes);
    redlock_lease_t *lease = locked(rl, "windows/clock");
    LARGE_INTEGER ticks, per_second;
    double left_ms;

    CHECK(QueryPerformanceCounter(&ticks) && QueryPerformanceFrequency(&per_second));
    left_ms = (double)redlock_lease_valid_until_ns(lease) / 1e6 - 1e3 * (double)ticks.QuadPart / (double)per_second.QuadPart;
    CHECK(left_ms >= (double)redlock_lease_remaining_ms(lease) - 1 && left_ms < 2 * PATIENCE_MS);
    unlock(lease);
    redlock_free(rl);
}

/* With the default connect timeout, which is shorter than the time for which Windows repeats a refused connect. */
static void a_local_server_that_is_down_is_reported_as_refusing(void)
{
    /* This socket keeps its port, but does not listen. */
    SOCKET silent = socket(AF_INET, SOCK_STREAM, 0);
    struct sockaddr_in address = { 0 };
    int length = sizeof address;
    char url[64];
    example_nodes_t nodes = { { url }, 1 };
    redlock_t *rl;
    redlock_lease_t *lease = NULL;
    redlock_error_t *error = NULL;

    address.sin_family = AF_INET;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    CHECK(bind(silent, (struct sockaddr *)&address, length) == 0 && getsockname(silent, (struct sockaddr *)&address, &length) == 0);
    snprintf(url, sizeof url, "redis://127.0.0.1:%d", ntohs(address.sin_port));
    rl = example_connect(nodes);
    CHECK(redlock_lock(rl, "windows/down", 10000, 0, &lease, &error) == REDLOCK_E_NO_QUORUM);
    puts(redlock_error_message(error));
    CHECK(strstr(redlock_error_node_text(error, 0), "connection refused (127.0.0.1:") != NULL);
    redlock_error_free(error);
    redlock_free(rl);
    closesocket(silent);
}

static void handles_share_a_node_in_memory(void)
{
    example_nodes_t nodes = { { "memory://per-process" }, 1 };
    redlock_t *holder = example_connect(nodes), *other = example_connect(nodes);
    redlock_lease_t *held = locked(holder, "windows/memory"), *refused = NULL;

    CHECK(redlock_lock(other, "windows/memory", 10000, 0, &refused, NULL) == REDLOCK_E_NOT_ACQUIRED);
    unlock(held);
    unlock(locked(other, "windows/memory"));
    redlock_free(other);
    redlock_free(holder);
    a_loop_runs_operations_and_then_sleeps(nodes);
    another_thread_cancels_a_wait(nodes, 0);
}

int main(int argc, char **argv)
{
    example_nodes_t nodes = example_nodes(argv + (argc > 0));
    WSADATA winsock;

    /* The library needs no call of WSAStartup(), so the first tests run without one. */
    a_loop_runs_operations_and_then_sleeps(nodes);
    another_thread_cancels_a_wait(nodes, 0);
    another_thread_cancels_a_wait(nodes, 1);
    a_deadline_is_on_the_performance_counter(nodes);
    handles_share_a_node_in_memory();
    CHECK(WSAStartup(MAKEWORD(2, 2), &winsock) == 0);
    a_local_server_that_is_down_is_reported_as_refusing();
    return 0;
}
