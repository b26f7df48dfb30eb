/* Calls a function of plugin.cpp, and then unloads the DLL or just exits: plugin_host URL FUNCTION unload|exit */
#include <string.h>
#include <windows.h>

#include "check.h"

int main(int argc, char **argv)
{
    HMODULE plugin = LoadLibraryA("plugin.dll");

    CHECK(argc == 4 && plugin != NULL);
    ((void (*)(const char *))(void (*)(void))GetProcAddress(plugin, argv[2]))(argv[1]);
    if (strcmp(argv[3], "unload") == 0)
        CHECK(FreeLibrary(plugin));
    return 0;
}
