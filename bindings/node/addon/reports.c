#include "reports.h"

#include <stdio.h>

napi_value failure(napi_env env, redlock_status_t status, const redlock_error_t *error)
{
    const char *message = redlock_error_message(error);
    napi_value out = new_object(env), nodes, node;
    size_t count = redlock_error_node_count(error);

    set_number(env, out, "status", status);
    set_text(env, out, "message", *message ? message : redlock_status_text(status));
    napi_create_array_with_length(env, count, &nodes);
    for (size_t i = 0; i < count; i++) {
        int64_t remaining = redlock_error_node_remaining_ms(error, i);
        node = new_object(env);
        set_text(env, node, "url", redlock_error_node_url(error, i));
        set_number(env, node, "outcome", redlock_error_node_outcome(error, i));
        set_number(env, node, "causes", redlock_error_node_causes(error, i));
        set_text(env, node, "text", redlock_error_node_text(error, i));
        set_number(env, node, "elapsed", (double)redlock_error_node_elapsed_ms(error, i));
        if (remaining >= 0)
            set_number(env, node, "remaining", (double)remaining);
        set_text(env, node, "holder", redlock_error_node_holder(error, i));
        napi_set_element(env, nodes, (uint32_t)i, node);
    }
    set(env, out, "nodes", nodes);
    return out;
}

napi_value failure_because(napi_env env, redlock_status_t status, const char *message)
{
    napi_value out = failure(env, status, NULL);

    set_text(env, out, "message", message);
    return out;
}

napi_value result(napi_env env, redlock_status_t status, redlock_error_t *error)
{
    napi_value out = status == REDLOCK_OK ? NULL : failure(env, status, error);

    redlock_error_free(error);
    return out;
}

napi_value refused(napi_env env, const char *what, const char *problem)
{
    char message[300];

    snprintf(message, sizeof message, "invalid argument: %s is %s", what, problem);
    return failure_because(env, REDLOCK_E_INVALID, message);
}

// A time of -1 means that the key does not expire. Then, and without a key, there is no such property.
static void set_key(napi_env env, napi_value object, const char *token, size_t length, int64_t remaining)
{
    set_bytes(env, object, "token", token, length);
    if (token && remaining >= 0)
        set_number(env, object, "remaining", (double)remaining);
}

static void set_age(napi_env env, napi_value object, int64_t age)
{
    if (age >= 0)
        set_number(env, object, "age", (double)age);
}

static napi_value last_run(napi_env env, const redlock_inspection_t *found)
{
    napi_value out = new_object(env);

    set_number(env, out, "state", redlock_inspection_run_state(found));
    set_text(env, out, "holder", redlock_inspection_run_holder(found));
    set_number(env, out, "began", (double)redlock_inspection_run_began_ms(found));
    set_number(env, out, "ended", (double)redlock_inspection_run_ended_ms(found));
    set_number(env, out, "lastSuccess", (double)redlock_inspection_last_success_ms(found));
    return out;
}

static napi_value holders(napi_env env, const redlock_inspection_t *found)
{
    size_t count = redlock_inspection_holder_count(found);
    napi_value out;

    napi_create_array_with_length(env, count, &out);
    for (size_t i = 0; i < count; i++) {
        napi_value one = new_object(env);
        size_t length = 0;
        const char *token = redlock_inspection_holder_token(found, i, &length);
        set_key(env, one, token, length, redlock_inspection_holder_remaining_ms(found, i));
        set_text(env, one, "holder", redlock_inspection_holder_label(found, i));
        set_age(env, one, redlock_inspection_holder_age_ms(found, i));
        set_number(env, one, "nodeCount", (double)redlock_inspection_holder_node_count(found, i));
        napi_set_element(env, out, (uint32_t)i, one);
    }
    return out;
}

napi_value inspection(napi_env env, const redlock_inspection_t *found)
{
    napi_value out = new_object(env), nodes;
    size_t length = 0, count = redlock_inspection_node_count(found);
    const char *token = redlock_inspection_token(found, &length);

    set_number(env, out, "held", redlock_inspection_is_held(found));
    set_key(env, out, token, length, redlock_inspection_remaining_ms(found));
    set_text(env, out, "holder", redlock_inspection_holder(found));
    set_age(env, out, redlock_inspection_age_ms(found));
    set(env, out, "lastRun", last_run(env, found));
    set(env, out, "holders", holders(env, found));
    set_number(env, out, "nodeCountHeld", (double)redlock_inspection_node_count_held(found));
    napi_create_array_with_length(env, count, &nodes);
    for (size_t i = 0; i < count; i++) {
        napi_value node = new_object(env);
        length = 0;
        token = redlock_inspection_node_token(found, i, &length);
        set_text(env, node, "url", redlock_inspection_node_url(found, i));
        set_number(env, node, "outcome", redlock_inspection_node_outcome(found, i));
        set_text(env, node, "text", redlock_inspection_node_text(found, i));
        set_key(env, node, token, length, redlock_inspection_node_remaining_ms(found, i));
        napi_set_element(env, nodes, (uint32_t)i, node);
    }
    set(env, out, "nodes", nodes);
    return out;
}

napi_value counters(napi_env env, const redlock_stats_t *stats)
{
    napi_value out = new_object(env), nodes;

#define COUNTER(name, counter) set_number(env, out, name, (double)redlock_stats_##counter(stats))
    COUNTER("attempts", attempts);
    COUNTER("acquired", acquired);
    COUNTER("contended", contended);
    COUNTER("noQuorum", no_quorum);
    COUNTER("released", released);
    COUNTER("extended", extended);
    COUNTER("lost", lost);
    napi_create_array_with_length(env, redlock_stats_node_count(stats), &nodes);
    for (size_t i = 0; i < redlock_stats_node_count(stats); i++) {
        napi_value node = new_object(env), is_up;
        set_text(env, node, "url", redlock_stats_node_url(stats, i));
        napi_get_boolean(env, redlock_stats_node_is_up(stats, i) != 0, &is_up);
        set(env, node, "isUp", is_up);
        set_text(env, node, "note", redlock_stats_node_note(stats, i));
#define NODE_COUNTER(name, counter) set_number(env, node, name, (double)redlock_stats_node_##counter(stats, i))
        NODE_COUNTER("requests", requests);
        NODE_COUNTER("replies", replies);
        NODE_COUNTER("timeouts", timeouts);
        NODE_COUNTER("errors", errors);
        NODE_COUNTER("reconnects", reconnects);
        NODE_COUNTER("pendingReleases", pending_releases);
        napi_set_element(env, nodes, (uint32_t)i, node);
    }
    set(env, out, "nodes", nodes);
    return out;
}

napi_value wait_report(napi_env env, const redlock_wait_report_t *report)
{
    napi_value out = new_object(env), tokens, text;
    int is_own = redlock_wait_report_reason(report) == REDLOCK_WAIT_HELD_BY_HANDLE;
    size_t length = 0, count = is_own ? redlock_wait_report_own_token_count(report) : 0;
    const char *bytes = redlock_wait_report_resource(report, &length);

    set_number(env, out, "tag", (double)redlock_wait_report_tag(report));
    set_number(env, out, "level", redlock_wait_report_level(report));
    set_text(env, out, "message", redlock_wait_report_message(report));
    if (napi_create_string_utf8(env, bytes, length, &text) == napi_ok)
        set(env, out, "name", text);
    napi_create_array_with_length(env, count, &tokens);
    for (size_t i = 0; i < count; i++) {
        bytes = redlock_wait_report_own_token(report, i, &length);
        if (napi_create_string_utf8(env, bytes, length, &text) == napi_ok)
            napi_set_element(env, tokens, (uint32_t)i, text);
    }
    set(env, out, "ownTokens", tokens);
    return out;
}
