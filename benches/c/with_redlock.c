/* The lock of the README, with one handle for all threads. */
#include <err.h>
#include <redlock.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "../nodes.h"
#include "contestant.h"

static redlock_t *handle;
static redlock_lease_t *leases[CALLERS_MAX];

void contestant_open(void)
{
    const char *urls[NODES_MAX], *servers = getenv("REDLOCK_SERVERS");
    char *list = strdup(servers != NULL ? servers : "");
    size_t count = 0;
    redlock_error_t *error;

    for (char *rest = list; rest != NULL && count < NODES_MAX;)
        urls[count++] = strsep(&rest, ",");
    if (redlock_new(urls, count, NULL, &handle, &error) != REDLOCK_OK)
        errx(1, "REDLOCK_SERVERS: %s", redlock_error_message(error));
    free(list);
    puts("libredlock");
}

void contestant_lock(unsigned caller, const char *name)
{
    redlock_error_t *error;
    if (redlock_lock(handle, name, TTL_MS, REDLOCK_NO_LIMIT, &leases[caller], &error) != REDLOCK_OK)
        errx(1, "%s: %s", name, redlock_error_message(error));
}

void contestant_unlock(unsigned caller, const char *name)
{
    redlock_error_t *error;
    if (redlock_unlock(leases[caller], &error) != REDLOCK_OK)
        errx(1, "%s: %s", name, redlock_error_message(error));
    redlock_lease_free(leases[caller]);
}
