/* A plug-in that contains the static library. */
#include <stddef.h>

#include "redlock.h"

/* Returns 0 if its own copy of the library has answered. The lookup of the host name may still be running. */
int run_plugin(const char *url)
{
    redlock_t *rl = NULL;

    if (redlock_version_number() != REDLOCK_VERSION_NUMBER || redlock_new(&url, 1, NULL, &rl, NULL) != REDLOCK_OK)
        return 1;
    redlock_free(rl);
    return 0;
}
