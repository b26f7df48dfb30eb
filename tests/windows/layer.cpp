// The C++ layer after <windows.h>, with its thread for credentials. The arguments are the servers' URLs.
#include <windows.h>

// Microsoft's <windows.h> defines these. That of MinGW does not in C++.
#ifndef max
#define max(a, b) ((a) > (b) ? (a) : (b))
#define min(a, b) ((a) < (b) ? (a) : (b))
#endif

#include <redlock.hpp>

#include "check.h"

using namespace std::chrono_literals;

int main(int argc, char **argv)
{
    CHECK(max(1, 2L) == 2);
    const std::vector<std::string> nodes(argv + 1, argv + argc);
    std::atomic<int> logins{ 0 };
    const redlock::client client(nodes, redlock::options().credentials_from([&] {
        ++logins;
        // The default user accepts every password.
        return redlock::credentials("default", "token");
    }));
    const redlock::client other(nodes);

    redlock::mutex mutex(client, "windows/layer");
    {
        const std::lock_guard<redlock::mutex> guard(mutex);
        CHECK(mutex.held() && logins > 0);
        redlock::failure why;
        CHECK(!other.lock(redlock::request(std::string_view("windows/layer"), 10s).wait(50ms), why));
        CHECK(why.code() == redlock::errc::not_acquired);
    }
    CHECK(other.try_lock("windows/layer", 10s, 60s).held());
}
