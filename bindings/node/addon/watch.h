// Calls a function in the thread of JavaScript whenever a descriptor is readable.
#ifndef WATCH_H
#define WATCH_H

#define NAPI_VERSION 8
#include <node_api.h>

typedef struct watch_t watch_t;
typedef void (*watch_callback_t)(void *data);

/// Begins to watch. with_libuv: 1 in Node.js. 0 in Bun and Deno, which have no loop of libuv: a thread watches instead.
/// Returns NULL if the process lacks a descriptor, a thread or memory for it.
watch_t *watch_start(napi_env env, int fd, int with_libuv, watch_callback_t on_readable, void *data);

/// 1: the process lives on while there is nothing to do but this. 0: it may end (the default).
void watch_keep_alive(watch_t *watch, int keep_alive);

/// Makes no more calls. The watch must still be stopped.
void watch_pause(watch_t *watch);

/// Ends. The descriptor may be closed as soon as this returns. on_stopped follows later, once, as the last call.
void watch_stop(watch_t *watch, watch_callback_t on_stopped);

#endif // WATCH_H
