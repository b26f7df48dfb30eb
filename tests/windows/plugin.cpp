// A DLL with static clients, whose destructors run under the loader lock. plugin_host.c calls one of its functions.
#include <redlock.hpp>

// After the header, which declares some of the same functions.
#include <windows.h>

namespace {

void lock_once(const redlock::client &client)
{
    redlock::mutex mutex(client, "windows/plugin");
    const std::lock_guard<redlock::mutex> guard(mutex);
}

} // namespace

extern "C" __declspec(dllexport) void with_driver(const char *url)
{
    static const redlock::client client(url);
    lock_once(client);
}

extern "C" __declspec(dllexport) void with_descriptor(const char *url)
{
    static const redlock::client client(url);
    (void)redlock_fd(client.get());
    lock_once(client);
}

extern "C" __declspec(dllexport) void with_provider(const char *url)
{
    static const redlock::client client(url, redlock::options().credentials_from([] { return redlock::credentials("default", "any"); }));
    lock_once(client);
}
