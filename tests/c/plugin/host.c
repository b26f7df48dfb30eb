/* Loads the plug-in that its argument names, runs it, closes it, and forks. */
#include <dlfcn.h>
#include <netinet/in.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "redlock.h"

/* Stands for another version of the library, which the dynamic linker finds first. */
uint32_t redlock_version_number(void) { return 0; }

static int fail(const char *reason)
{
    fprintf(stderr, "%s\n", reason);
    return 1;
}

/* Returns a port that refuses connections and that no other program can take, or 0. */
static unsigned reserve_port(void)
{
    struct sockaddr_in address = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    socklen_t size = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM, 0);

    if (fd < 0 || bind(fd, (struct sockaddr *)&address, size) != 0 || getsockname(fd, (struct sockaddr *)&address, &size) != 0)
        return 0;
    return ntohs(address.sin_port);
}

int main(int argc, char **argv)
{
    void *plugin = argc == 2 ? dlopen(argv[1], RTLD_NOW) : NULL;
    int (*run_plugin)(const char *);
    char url[32];
    int status = 0;
    pid_t child;

    if (plugin == NULL)
        return fail("cannot load the plug-in");
    if (dlsym(plugin, "redlock_new") != NULL)
        return fail("the plug-in exports the library's functions");
    snprintf(url, sizeof url, "redis://localhost:%u", reserve_port());
    *(void **)&run_plugin = dlsym(plugin, "run_plugin");
    if (run_plugin == NULL || run_plugin(url) != 0)
        return fail("the plug-in does not reach its own copy of the library");

    dlclose(plugin);
    if (dlopen(argv[1], RTLD_NOW | RTLD_NOLOAD) == NULL)
        return fail("the plug-in was unloaded, although a thread of the library may still run");
    child = fork();
    if (child == 0)
        _exit(0);
    if (child < 0 || waitpid(child, &status, 0) != child || status != 0)
        return fail("cannot fork after dlclose()");
    return 0;
}
