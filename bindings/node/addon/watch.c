#include "watch.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

// The part of libuv 1 that this file uses, as <uv.h> declares it. The size of a handle comes from the running Node.js, so that
// one addon serves all versions. Weak, because Deno does not have them.
enum { UV_POLL = 8, UV_READABLE = 1 };
typedef struct uv_handle_s uv_handle_t;
#define UV extern __attribute__((weak))
UV size_t uv_handle_size(int type);
UV void *uv_handle_get_data(const uv_handle_t *handle);
UV void uv_handle_set_data(uv_handle_t *handle, void *data);
UV int uv_poll_init(struct uv_loop_s *loop, uv_handle_t *handle, int fd);
UV int uv_poll_start(uv_handle_t *handle, int events, void (*callback)(uv_handle_t *, int status, int events));
UV int uv_poll_stop(uv_handle_t *handle);
UV void uv_close(uv_handle_t *handle, void (*callback)(uv_handle_t *));
UV void uv_ref(uv_handle_t *handle);
UV void uv_unref(uv_handle_t *handle);

struct watch_t {
    watch_callback_t on_readable, on_stopped;
    void *data;
    int is_paused;
    // With libuv.
    uv_handle_t *poll;
    // With a thread, which waits after each call until it was handled.
    napi_env env;
    napi_threadsafe_function call;
    pthread_t thread;
    int fd, orders[2]; // a pipe to the thread
};

static void on_poll(uv_handle_t *poll, int status, int events)
{
    watch_t *watch = uv_handle_get_data(poll);

    (void)status, (void)events;
    watch->on_readable(watch->data);
}

static void on_poll_closed(uv_handle_t *poll)
{
    watch_t *watch = uv_handle_get_data(poll);

    watch->on_stopped(watch->data);
    free(poll);
    free(watch);
}

static void free_unused(uv_handle_t *poll)
{
    free(poll);
}

// These two free the watch if they fail, and then return 0.
static int start_with_libuv(watch_t *watch)
{
    struct uv_loop_s *loop;
    uv_handle_t *poll;

    if (!uv_poll_init || napi_get_uv_event_loop(watch->env, &loop) != napi_ok) {
        free(watch);
        return 0;
    }
    poll = calloc(1, uv_handle_size(UV_POLL));
    if (!poll || uv_poll_init(loop, poll, watch->fd) != 0) {
        free(poll);
        free(watch);
        return 0;
    }
    uv_handle_set_data(poll, watch);
    if (uv_poll_start(poll, UV_READABLE, on_poll) != 0) {
        uv_close(poll, free_unused);
        free(watch);
        return 0;
    }
    uv_unref(poll);
    watch->poll = poll;
    return 1;
}

enum { GO_ON, END };

static void order(watch_t *watch, char what)
{
    while (write(watch->orders[1], &what, 1) < 0 && errno == EINTR)
        continue;
}

static void close_orders(watch_t *watch)
{
    close(watch->orders[0]);
    close(watch->orders[1]);
}

static void on_call(napi_env env, napi_value function, void *context, void *data)
{
    watch_t *watch = context;

    (void)function, (void)data;
    // Without env, the call was aborted, and the watch is already freed.
    if (!env || watch->on_stopped || watch->is_paused)
        return;
    watch->on_readable(watch->data);
    if (!watch->on_stopped)
        order(watch, GO_ON);
}

static void on_call_ended(napi_env env, void *data, void *hint)
{
    watch_t *watch = data;

    (void)env, (void)hint;
    if (watch->on_stopped)
        watch->on_stopped(watch->data);
    free(watch);
}

static void *run(void *data)
{
    watch_t *watch = data;
    struct pollfd fds[] = { { .fd = watch->fd, .events = POLLIN }, { .fd = watch->orders[0], .events = POLLIN } };
    char what = GO_ON;

    while (what == GO_ON) {
        if (poll(fds, 2, -1) < 0 && errno == EINTR)
            continue;
        if (fds[1].revents || napi_call_threadsafe_function(watch->call, NULL, napi_tsfn_nonblocking) != napi_ok)
            return NULL;
        while (read(watch->orders[0], &what, 1) < 0 && errno == EINTR)
            continue;
    }
    return NULL;
}

static int start_with_thread(watch_t *watch)
{
    napi_value name;

    if (pipe(watch->orders) != 0) {
        free(watch);
        return 0;
    }
    fcntl(watch->orders[0], F_SETFD, FD_CLOEXEC);
    fcntl(watch->orders[1], F_SETFD, FD_CLOEXEC);
    if (napi_create_string_utf8(watch->env, "libredlock", NAPI_AUTO_LENGTH, &name) != napi_ok ||
        napi_create_threadsafe_function(watch->env, NULL, NULL, name, 0, 1, watch, on_call_ended, watch, on_call,
                                        &watch->call) != napi_ok) {
        close_orders(watch);
        free(watch);
        return 0;
    }
    napi_unref_threadsafe_function(watch->env, watch->call);
    if (pthread_create(&watch->thread, NULL, run, watch) != 0) {
        napi_release_threadsafe_function(watch->call, napi_tsfn_abort);
        close_orders(watch);
        return 0;
    }
    return 1;
}

watch_t *watch_start(napi_env env, int fd, int with_libuv, watch_callback_t on_readable, void *data)
{
    watch_t *watch = calloc(1, sizeof *watch);

    if (!watch)
        return NULL;
    watch->env = env;
    watch->fd = fd;
    watch->on_readable = on_readable;
    watch->data = data;
    return (with_libuv ? start_with_libuv : start_with_thread)(watch) ? watch : NULL;
}

void watch_keep_alive(watch_t *watch, int keep_alive)
{
    if (watch->poll)
        (keep_alive ? uv_ref : uv_unref)(watch->poll);
    else
        (keep_alive ? napi_ref_threadsafe_function : napi_unref_threadsafe_function)(watch->env, watch->call);
}

void watch_pause(watch_t *watch)
{
    watch->is_paused = 1;
    if (watch->poll)
        uv_poll_stop(watch->poll);
}

void watch_stop(watch_t *watch, watch_callback_t on_stopped)
{
    watch->on_stopped = on_stopped;
    if (watch->poll) {
        uv_close(watch->poll, on_poll_closed);
        return;
    }
    order(watch, END);
    pthread_join(watch->thread, NULL);
    close_orders(watch);
    napi_release_threadsafe_function(watch->call, napi_tsfn_abort);
}
