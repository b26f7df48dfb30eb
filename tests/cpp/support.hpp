// Code that the C++ tests share: the nodes of `tools/servers run`, unique names, and a small event loop.
#ifndef TEST_SUPPORT_HPP
#define TEST_SUPPORT_HPP

#include <poll.h>
#include <unistd.h>

#include <cstdlib>
#include <sstream>
#include <string>
#include <vector>

#include <doctest/doctest.h>

#include "redlock.hpp"

namespace test {

using std::chrono::milliseconds;
using std::chrono::seconds;

inline std::vector<std::string> nodes()
{
    const char *list = std::getenv("REDLOCK_NODES");
    std::istringstream in(list == nullptr ? "" : list);
    std::vector<std::string> result;
    for (std::string url; std::getline(in, url, ',');)
        result.push_back(url);
    return result;
}

inline std::string fresh(const char *purpose)
{
    static int count = 0;
    return std::string("cpp/") + purpose + "/" + std::to_string(getpid()) + "/" + std::to_string(++count);
}

inline std::string mutex_name()
{
    return fresh("elsewhere");
}

/// A client for a machine that runs other tests, too.
inline redlock::client patient(redlock::options how = redlock::options())
{
    redlock::client made(nodes(), how.node_timeout(seconds(2)).stall_timeout(seconds(5)));
    made.wait_ready(seconds(10));
    return made;
}

/// What an observer was told.
struct record {
    std::string calls, why;
    double waited = -1, held = -1;

    redlock::options options()
    {
        redlock::observer told;
        told.acquired = [this](const std::string &name, redlock::observer::seconds time) {
            calls += "acquired " + name + "; ";
            waited = time.count();
        };
        told.released = [this](const std::string &name, redlock::observer::seconds time) {
            calls += "released " + name + "; ";
            held = time.count();
        };
        told.lost = [this](const std::string &name, const char *reason) {
            calls += "lost " + name + "; ";
            why = reason;
        };
        return redlock::options().observed_by(told);
    }
    std::string take()
    {
        std::string taken;
        taken.swap(calls);
        return taken;
    }
};

#if defined(__cpp_lib_coroutine)
/// Runs the loop until the condition holds, for at most half a minute.
template <class Condition>
void run(redlock::event_loop &loop, Condition is_over)
{
    const auto deadline = std::chrono::steady_clock::now() + seconds(30);
    while (!is_over() && std::chrono::steady_clock::now() < deadline) {
        pollfd ready = { loop.fd(), POLLIN, 0 };
        (void)poll(&ready, 1, 100);
        REQUIRE_FALSE(loop.dispatch());
    }
    CHECK(is_over());
}
#endif

} // namespace test

#endif
