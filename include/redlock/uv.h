// redlock/uv.h - a redlock handle in a libuv loop. Header only; link libuv beside libredlock.
//
//     static void on_event(redlock_event_t *event, void *context) { ... }
//     redlock_uv_t watch;
//     redlock_uv_start(&watch, uv_default_loop(), rl, on_event, NULL);
//     redlock_submit_lock(rl, request, NULL);
//     uv_run(uv_default_loop(), UV_RUN_DEFAULT);
//
// Call all functions in the thread of the loop, except redlock_submit_* and redlock_cancel(), which any thread may call.

#ifndef REDLOCK_UV_H
#define REDLOCK_UV_H

#include <uv.h>

#include <string.h>

#include "../redlock.h"

/// Called for each event. It must not free the event, but can take objects out of it, for example with
/// redlock_event_take_lease(). It may submit operations and call redlock_uv_stop(), but not redlock_free(). If event is
/// NULL, the handle can no longer be used, and the adapter has stopped watching it.
typedef void (*redlock_uv_event_cb)(redlock_event_t *event, void *context);

/// The state of the adapter. The caller provides the memory, which must stay in place until the adapter is closed. The
/// fields are private.
typedef struct redlock_uv_t {
    uv_poll_t poll;
    redlock_t *rl;
    redlock_uv_event_cb on_event;
    void *context;
    int is_stopped;
} redlock_uv_t;

static inline void redlock_uv_on_ready(uv_poll_t *poll, int status, int events)
{
    redlock_uv_t *watch;
    redlock_event_t *event;

    (void)status;
    (void)events;
    // memcpy instead of a cast: C and C++ would need different casts.
    memcpy(&watch, &poll->data, sizeof watch);
    if (redlock_process(watch->rl) != REDLOCK_OK) {
        uv_poll_stop(poll);
        watch->on_event(NULL, watch->context);
        return;
    }
    while (!watch->is_stopped && (event = redlock_next_event(watch->rl)) != NULL) {
        watch->on_event(event, watch->context);
        redlock_event_free(event);
    }
}

/// Starts watching. From now on, the loop calls on_event. Returns 0, or an error code of libuv.
static inline int redlock_uv_start(redlock_uv_t *watch, uv_loop_t *loop, redlock_t *rl, redlock_uv_event_cb on_event,
                                   void *context)
{
    int fd = redlock_fd(rl);
    int failed = fd < 0 ? UV_EBADF : uv_poll_init_socket(loop, &watch->poll, fd);

    if (failed != 0)
        return failed;
    watch->rl = rl;
    watch->on_event = on_event;
    watch->context = context;
    watch->is_stopped = 0;
    watch->poll.data = watch;
    return uv_poll_start(&watch->poll, UV_READABLE, redlock_uv_on_ready);
}

/// Stops watching: on_event is not called any more. Call this before redlock_free(). on_closed: called when libuv no
/// longer uses *watch; NULL if not needed.
static inline void redlock_uv_stop(redlock_uv_t *watch, uv_close_cb on_closed)
{
    uv_poll_t *poll = &watch->poll;
    uv_handle_t *handle;

    watch->is_stopped = 1;
    uv_poll_stop(poll);
    memcpy(&handle, &poll, sizeof handle);
    uv_close(handle, on_closed);
}

#endif // REDLOCK_UV_H
