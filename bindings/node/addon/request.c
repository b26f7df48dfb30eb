#include "request.h"
#include "reports.h"

#include <stdlib.h>

redlock_request_t *new_request(void)
{
    redlock_request_t *request = redlock_request_new();

    redlock_request_set_report_remaining(request, 1);
    return request;
}

// Reads one name or an array of them into the request. Returns whether all are valid.
static int set_names(napi_env env, redlock_request_t *request, napi_value names)
{
    bool is_array = false;
    uint32_t count = 1;
    redlock_status_t status = REDLOCK_OK;

    napi_is_array(env, names, &is_array);
    if (is_array)
        napi_get_array_length(env, names, &count);
    for (uint32_t i = 0; i < count && status == REDLOCK_OK; i++) {
        napi_value name = names;
        bytes_t bytes;
        if (is_array)
            napi_get_element(env, names, i, &name);
        read_bytes(env, name, &bytes);
        status = (i == 0 ? redlock_request_set_resource_bytes : redlock_request_add_resource_bytes)(request, bytes.data,
                                                                                                    bytes.length);
        free(bytes.copy);
    }
    return status == REDLOCK_OK;
}

napi_value read_request(napi_env env, redlock_request_t *request, const napi_value *arguments)
{
    const char *wrong = NULL, *problem = "out of range";
    int64_t flags = read_number(env, arguments[3]);
    bytes_t token;

    read_bytes(env, arguments[6], &token);
    redlock_request_set_fence(request, (flags & WITH_FENCE) != 0);
    redlock_request_set_auto_extend(request, (flags & AUTO_EXTEND) != 0);
    redlock_request_set_shared(request, (flags & SHARED) != 0);
    redlock_request_set_nested(request, (flags & NESTED) != 0);
    // If this refuses its arguments, the lock call says why.
    if (flags & ONCE)
        redlock_request_set_once(request, (uint64_t)read_number(env, arguments[9]), (uint32_t)read_number(env, arguments[10]));
    if (!set_names(env, request, arguments[0])) {
        wrong = "a name";
        problem = "empty or too long, or there are more than 30";
    } else if (redlock_request_set_ttl_ms(request, (uint64_t)read_number(env, arguments[1])) != REDLOCK_OK)
        wrong = "ttl";
    else if (!(flags & DEFAULT_WAIT) && redlock_request_set_wait_ms(request, read_number(env, arguments[2])) != REDLOCK_OK)
        wrong = "wait";
    else if (redlock_request_set_retries(request, read_number(env, arguments[4])) != REDLOCK_OK)
        wrong = "retries";
    else if (redlock_request_set_max_hold_ms(request, (uint64_t)read_number(env, arguments[5])) != REDLOCK_OK)
        wrong = "maxHold";
    else if (redlock_request_set_token_bytes(request, token.length ? token.data : NULL, token.length) != REDLOCK_OK)
        wrong = "token";
    else if (redlock_request_set_limit(request, (uint64_t)read_number(env, arguments[7])) != REDLOCK_OK) {
        wrong = "limit";
        problem = "out of range; it must be 1 to 128 (for more permits, use several names)";
    } else if (redlock_request_set_min_hold_ms(request, (uint64_t)read_number(env, arguments[8])) != REDLOCK_OK)
        wrong = "minHold";
    free(token.copy);
    return wrong ? refused(env, wrong, problem) : NULL;
}
