/* What the adapters for tests/conformance/crossings share. tests/conformance/README.md describes their orders and results. */
#ifndef CROSSINGS_ADAPTER_H
#define CROSSINGS_ADAPTER_H

#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "redlock.h"

enum { EXTENSION_MS = 600000, CANCEL_AFTER_MS = 100, CLOSE_TIMEOUT_MS = 1000, ORDER_SIZE = 32, TOKEN_SIZE = 256 };

static inline bool is(const char *text, const char *word) { return strcmp(text, word) == 0; }

static inline void say(const char *line)
{
    puts(line);
    fflush(stdout);
}

static inline void say_result(redlock_status_t status)
{
    switch (status) {
    case REDLOCK_OK:
        say("result ok");
        break;
    case REDLOCK_E_NO_QUORUM:
    case REDLOCK_E_UNKNOWN:
    case REDLOCK_E_CANCELLED:
        say("result unconfirmed");
        break;
    case REDLOCK_E_LOST:
        say("result lost");
        break;
    case REDLOCK_E_CLOSED:
        say("result closed");
        break;
    default:
        printf("result error ");
        say(redlock_status_text(status));
    }
}

/* Reads one line without a buffer, which would hide the next line from poll(). Returns false at the end of the input. */
static inline bool read_order(char order[ORDER_SIZE])
{
    for (size_t size = 0; size < ORDER_SIZE && read(STDIN_FILENO, &order[size], 1) == 1; size++) {
        if (order[size] == '\n') {
            order[size] = '\0';
            return true;
        }
    }
    return false;
}

static inline redlock_t *new_handle(void)
{
    redlock_t *rl = NULL;
    redlock_error_t *error = NULL;

    if (redlock_new_from_environment(NULL, &rl, &error) != REDLOCK_OK) {
        say(redlock_error_message(error));
        exit(1);
    }
    return rl;
}

/* Copies the owner token of a lease, and returns it as a string. */
static inline const char *token_of(const redlock_lease_t *lease, char token[TOKEN_SIZE])
{
    size_t size = 0;
    const char *bytes = redlock_lease_token(lease, &size);

    snprintf(token, TOKEN_SIZE, "%.*s", (int)size, size == 0 ? "" : bytes);
    return token;
}

/* Frees an inspection, and returns whether it had found the lock held. */
static inline bool take_is_held(redlock_inspection_t *inspection)
{
    const bool is_held = redlock_inspection_is_held(inspection) == 1;

    redlock_inspection_free(inspection);
    return is_held;
}

#endif
