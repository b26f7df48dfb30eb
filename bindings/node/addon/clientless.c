#include "clientless.h"
#include "options.h"
#include "reports.h"
#include "request.h"

#include <stdlib.h>

// check(options, ...request): undefined, or the failure of a lock that no server is asked for
napi_value js_check(napi_env env, napi_callback_info info)
{
    static const char *const nowhere = "unix:///dev/null"; // a handle has a URL
    napi_value arguments[1 + REQUEST_ARGUMENTS], out = NULL;
    size_t argument_count = 1 + REQUEST_ARGUMENTS;
    redlock_options_t *options;
    redlock_request_t *request;
    redlock_t *rl = NULL;
    redlock_error_t *error = NULL;
    redlock_status_t status;

    napi_get_cb_info(env, info, &argument_count, arguments, NULL, NULL);
    options = read_options(env, arguments[0], &out);
    if (!options)
        return out;
    status = redlock_new(&nowhere, 1, options, &rl, &error);
    redlock_options_free(options);
    if (status != REDLOCK_OK)
        return result(env, status, error);
    request = redlock_request_new();
    out = read_request(env, request, arguments + 1);
    if (!out) {
        status = redlock_check_request(rl, request, &error);
        out = result(env, status, error);
    }
    redlock_request_free(request);
    redlock_free(rl);
    return out;
}

// splitServers(list): the URLs, one on each line
napi_value js_split_servers(napi_env env, napi_callback_info info)
{
    napi_value argument, out = NULL;
    size_t argument_count = 1;
    bytes_t list;
    char *lines;

    napi_get_cb_info(env, info, &argument_count, &argument, NULL, NULL);
    lines = calloc(read_bytes(env, argument, &list)->length + 1, 1);
    if (!lines)
        out_of_memory();
    redlock_split_servers(list.data, lines, list.length + 1);
    napi_create_string_utf8(env, lines, NAPI_AUTO_LENGTH, &out);
    free(lines);
    free(list.copy);
    return out;
}

// parseDefaults(minReplicas, ttl): what the values of the two variables mean, or the failure
napi_value js_parse_defaults(napi_env env, napi_callback_info info)
{
    napi_value arguments[2], out;
    size_t argument_count = 2;
    bytes_t min_replicas, ttl;
    redlock_defaults_t *defaults = NULL;
    redlock_error_t *error = NULL;
    redlock_status_t status;

    napi_get_cb_info(env, info, &argument_count, arguments, NULL, NULL);
    status = redlock_defaults_parse(read_bytes(env, arguments[0], &min_replicas)->data, read_bytes(env, arguments[1], &ttl)->data,
                                    &defaults, &error);
    free(min_replicas.copy);
    free(ttl.copy);
    if (status != REDLOCK_OK)
        return result(env, status, error);
    out = new_object(env);
    set_number(env, out, "minReplicas", (double)redlock_defaults_min_replicas(defaults));
    set_number(env, out, "ttl", (double)redlock_defaults_ttl_ms(defaults));
    set_text(env, out, "warning", redlock_defaults_warning(defaults));
    redlock_defaults_free(defaults);
    return out;
}

// quoteName(name): the name as the library's messages show it
napi_value js_quote_name(napi_env env, napi_callback_info info)
{
    napi_value argument, out = NULL;
    size_t argument_count = 1;
    bytes_t name;
    char quoted[REDLOCK_QUOTED_NAME_SIZE] = "";

    napi_get_cb_info(env, info, &argument_count, &argument, NULL, NULL);
    read_bytes(env, argument, &name);
    redlock_quote_name(name.data, name.length, quoted, sizeof quoted);
    napi_create_string_utf8(env, quoted, NAPI_AUTO_LENGTH, &out);
    free(name.copy);
    return out;
}

// resetMemory(url): undefined or the failure. The URL is undefined for all nodes.
napi_value js_reset_memory(napi_env env, napi_callback_info info)
{
    napi_value argument;
    size_t argument_count = 1;
    bytes_t url;
    redlock_error_t *error = NULL;
    redlock_status_t status;

    napi_get_cb_info(env, info, &argument_count, &argument, NULL, NULL);
    status = redlock_reset_memory(read_optional_text(env, argument, &url), &error);
    free(url.copy);
    return result(env, status, error);
}

// advanceMemory(url, by): likewise
napi_value js_advance_memory(napi_env env, napi_callback_info info)
{
    napi_value arguments[2];
    size_t argument_count = 2;
    bytes_t url;
    redlock_error_t *error = NULL;
    redlock_status_t status;

    napi_get_cb_info(env, info, &argument_count, arguments, NULL, NULL);
    status = redlock_advance_memory(read_optional_text(env, arguments[0], &url), (uint64_t)read_number(env, arguments[1]), &error);
    free(url.copy);
    return result(env, status, error);
}
