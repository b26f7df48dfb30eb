// Code that the C++ tests share: the nodes of `tools/servers run`, unique names, and a small event loop.
#ifndef TEST_SUPPORT_HPP
#define TEST_SUPPORT_HPP

#include <arpa/inet.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cstdio>
#include <cstdlib>
#include <memory>
#include <sstream>
#include <string>
#include <thread>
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

/// Sends an inline command to a node on this machine, and returns the start of the reply.
inline std::string ask(const std::string &url, const std::string &command)
{
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_port = htons(static_cast<std::uint16_t>(std::stoi(url.substr(url.rfind(':') + 1))));
    inet_pton(AF_INET, "127.0.0.1", &address.sin_addr);
    const int fd = socket(AF_INET, SOCK_STREAM, 0);
    const std::string line = command + "\r\n";
    char reply[256] = "";
    const bool is_answered = connect(fd, reinterpret_cast<sockaddr *>(&address), sizeof address) == 0 &&
                             write(fd, line.data(), line.size()) > 0 && read(fd, reply, sizeof reply - 1) > 0;
    close(fd);
    if (!is_answered)
        FAIL("no reply to ", command);
    return reply;
}

inline bool has(const std::string &text, const std::string &part) { return text.find(part) != std::string::npos; }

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
    redlock::client made(nodes(), how.node_timeout(seconds(2)).connect_timeout(seconds(5)).stall_timeout(seconds(10)));
    made.wait_ready(seconds(10));
    return made;
}

/// Waits until the condition holds, for at most half a minute.
template <class Condition>
void await(Condition holds)
{
    const auto deadline = std::chrono::steady_clock::now() + seconds(30);
    bool has_held = holds();
    for (; !has_held && std::chrono::steady_clock::now() < deadline; has_held = holds())
        std::this_thread::sleep_for(milliseconds(10));
    REQUIRE(has_held);
}

/// Waits until the lease has extended itself.
inline void await_extension(const redlock::lease &lease)
{
    const std::chrono::nanoseconds before = lease.valid_until();
    await([&] { return !lease.held() || lease.valid_until() > before; });
    CHECK(lease.held());
}

/// Returns what the function writes to stderr.
template <class Function>
std::string stderr_of(Function function)
{
    const std::unique_ptr<FILE, int (*)(FILE *)> file(std::tmpfile(), std::fclose);
    const int saved = dup(STDERR_FILENO);
    dup2(fileno(file.get()), STDERR_FILENO);
    function();
    dup2(saved, STDERR_FILENO);
    close(saved);
    char text[1024] = "";
    return pread(fileno(file.get()), text, sizeof text - 1, 0) > 0 ? text : "";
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
        told.not_acquired = [this](const std::string &name, redlock::observer::seconds time, const char *reason) {
            calls += "not_acquired " + name + "; ";
            waited = time.count();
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
    // The condition is not asked again once it has held, because a late reply may undo it.
    while (!is_over()) {
        REQUIRE(std::chrono::steady_clock::now() < deadline);
        pollfd ready = { loop.fd(), POLLIN, 0 };
        (void)poll(&ready, 1, 100);
        REQUIRE_FALSE(loop.dispatch());
    }
}
#endif

} // namespace test

#endif
