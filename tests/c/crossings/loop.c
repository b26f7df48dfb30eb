/* The adapter of the event loop for tests/conformance/crossings: `loop FORM NAME`. */
#include <poll.h>

#include "adapter.h"

enum { HOLD_TAG = 1, CALL_TAG = 2 };

struct program {
    redlock_t *rl;
    const char *name;
    redlock_lease_t *lease;
    /* A program gets the event about a loss whether or not it waits for one, so it has to remember it. */
    bool is_watching, is_lost;
};

static redlock_status_t submit_lock(const struct program *program, uint64_t tag)
{
    redlock_request_t *request = redlock_request_for(program->rl, program->name);

    redlock_request_set_auto_extend(request, tag == HOLD_TAG);
    redlock_request_set_wait_ms(request, tag == HOLD_TAG ? REDLOCK_NO_LIMIT : 0);
    redlock_request_set_tag(request, tag);
    const redlock_status_t status = redlock_submit_lock(program->rl, request, NULL);
    redlock_request_free(request);
    return status;
}

static redlock_status_t submit(const struct program *program, const char *order)
{
    const redlock_t *rl = program->rl;
    char token[TOKEN_SIZE];

    if (is(order, "acquire"))
        return submit_lock(program, CALL_TAG);
    if (is(order, "extend"))
        return redlock_submit_extend(program->lease, EXTENSION_MS, CALL_TAG, NULL);
    if (is(order, "release") || is(order, "end") || is(order, "cancel"))
        return redlock_submit_unlock(program->lease, CALL_TAG, NULL);
    if (is(order, "extend-token"))
        return redlock_submit_extend_token(rl, program->name, token_of(program->lease, token), EXTENSION_MS, CALL_TAG, NULL);
    if (is(order, "unlock-token"))
        return redlock_submit_unlock_token(rl, program->name, token_of(program->lease, token), CALL_TAG, NULL);
    if (is(order, "inspect"))
        return redlock_submit_inspect(rl, program->name, CALL_TAG, NULL);
    if (is(order, "force-unlock"))
        return redlock_submit_force_unlock(rl, program->name, CALL_TAG, NULL);
    return REDLOCK_E_INVALID;
}

static void obey(struct program *program, const char *order)
{
    if (is(order, "watch")) {
        program->is_watching = true;
    } else if (is(order, "check")) {
        say(redlock_lease_check(program->lease, NULL) == REDLOCK_OK ? "checked held" : "checked lost");
    } else if (is(order, "close-keep") || is(order, "close-release")) {
        redlock_close(program->rl, is(order, "close-release"), CLOSE_TIMEOUT_MS, NULL);
    } else {
        const redlock_status_t status = submit(program, order);
        if (status != REDLOCK_OK)
            say_result(status);
        else if (is(order, "cancel"))
            redlock_cancel(program->rl, CALL_TAG);
    }
}

static void take_result(struct program *program, redlock_event_t *event)
{
    redlock_status_t status = redlock_event_status(event);

    if (status == REDLOCK_OK && redlock_event_operation(event) == REDLOCK_OPERATION_LOCK) {
        redlock_lease_free(program->lease);
        program->lease = redlock_event_take_lease(event);
    }
    if (status == REDLOCK_OK && redlock_event_operation(event) == REDLOCK_OPERATION_INSPECT)
        status = take_is_held(redlock_event_take_inspection(event)) ? REDLOCK_OK : REDLOCK_E_LOST;

    if (status == REDLOCK_OK && redlock_event_tag(event) == HOLD_TAG)
        say("held");
    else
        say_result(status);
}

static void dispatch(struct program *program)
{
    redlock_process(program->rl);
    for (redlock_event_t *event; (event = redlock_next_event(program->rl)) != NULL; redlock_event_free(event)) {
        if (redlock_event_kind(event) == REDLOCK_EVENT_DONE)
            take_result(program, event);
        else if (redlock_event_kind(event) == REDLOCK_EVENT_LEASE_LOST)
            program->is_lost = true;
    }
}

int main(int count, char **arguments)
{
    if (count != 3)
        return 2;
    struct program program = { .rl = new_handle(), .name = arguments[2] };
    struct pollfd watched[] = { { .fd = STDIN_FILENO, .events = POLLIN }, { .fd = redlock_fd(program.rl), .events = POLLIN } };
    if (!is(arguments[1], "calls") && submit_lock(&program, HOLD_TAG) != REDLOCK_OK)
        return 1;

    while (poll(watched, 2, -1) > 0) {
        /* Orders come first, so that a holder releases its lock right after a pause. */
        if (watched[0].revents != 0) {
            char order[ORDER_SIZE];
            if (!read_order(order))
                return 0;
            obey(&program, order);
        }
        if (watched[1].revents != 0)
            dispatch(&program);
        if (program.is_watching && program.is_lost) {
            program.is_watching = false;
            say("told");
        }
    }
    return 1;
}
