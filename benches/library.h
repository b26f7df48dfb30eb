/* Functions for all measurements of the library. */
#ifndef BENCH_LIBRARY_H
#define BENCH_LIBRARY_H

#include <redlock.h>

#include "nodes.h"

/* Prints on stderr what failed, with the details of `error` if there is one, and frees it. Returns -1. */
int complain_of(const char *what, redlock_error_t *error);

/* Creates a handle for these nodes and waits until it is connected, for a limited time. Returns NULL after a
 * message. */
redlock_t *handle_on(const struct node_set *nodes, const redlock_options_t *options);

#endif
