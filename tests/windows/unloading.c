/* Once it has made a handle, the DLL stays loaded, because its threads may outlive FreeLibrary(). The argument is a server's URL. */
#include <windows.h>

#include <redlock.h>

#include "check.h"

typedef redlock_status_t (*new_t)(const char *const *, size_t, const redlock_options_t *, redlock_t **, redlock_error_t **);
typedef void (*free_t)(redlock_t *);

int main(int argc, char **argv)
{
    HMODULE dll = LoadLibraryA("redlock.dll");
    const char *url = argv[argc - 1];
    redlock_t *rl = NULL;

    CHECK(dll != NULL && FreeLibrary(dll) && GetModuleHandleA("redlock.dll") == NULL);
    dll = LoadLibraryA("redlock.dll");
    CHECK(((new_t)(void (*)(void))GetProcAddress(dll, "redlock_new"))(&url, 1, NULL, &rl, NULL) == REDLOCK_OK);
    ((free_t)(void (*)(void))GetProcAddress(dll, "redlock_free"))(rl);
    CHECK(FreeLibrary(dll) && GetModuleHandleA("redlock.dll") == dll);
    return 0;
}
