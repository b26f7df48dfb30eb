// The functions of the addon that need no client. src/native.ts declares them.
#ifndef CLIENTLESS_H
#define CLIENTLESS_H

#include "values.h"

napi_value js_check(napi_env env, napi_callback_info info);
napi_value js_split_servers(napi_env env, napi_callback_info info);
napi_value js_parse_defaults(napi_env env, napi_callback_info info);
napi_value js_quote_name(napi_env env, napi_callback_info info);
napi_value js_reset_memory(napi_env env, napi_callback_info info);
napi_value js_advance_memory(napi_env env, napi_callback_info info);

#endif // CLIENTLESS_H
