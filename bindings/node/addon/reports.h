// What the library reports, as objects of JavaScript. src/native.ts declares their properties.
#ifndef REPORTS_H
#define REPORTS_H

#include "values.h"

#include <redlock.h>

/// Why something failed. The functions of the addon return it, and JavaScript throws an error of its own class.
napi_value failure(napi_env env, redlock_status_t status, const redlock_error_t *error);

/// Like failure(), with a message of the addon.
napi_value failure_because(napi_env env, redlock_status_t status, const char *message);

/// The failure if a setter of redlock.h refuses an argument. Without the value, which may be a password.
napi_value refused(napi_env env, const char *what, const char *problem);

/// The result of a function that may fail: NULL, which is undefined, or the failure. Frees the error.
napi_value result(napi_env env, redlock_status_t status, redlock_error_t *error);

/// The replies of the nodes about a name.
napi_value inspection(napi_env env, const redlock_inspection_t *found);

/// The counters of a client.
napi_value counters(napi_env env, const redlock_stats_t *stats);

/// A line for the log.
napi_value wait_report(napi_env env, const redlock_wait_report_t *report);

#endif // REPORTS_H
