// What the adapters for tests/conformance/crossings share. tests/conformance/README.md describes their orders and results.
#ifndef CROSSINGS_ADAPTER_HPP
#define CROSSINGS_ADAPTER_HPP

#include <unistd.h>

#include <cstdio>
#include <functional>
#include <optional>
#include <string>

#include "redlock.hpp"

namespace crossings {

inline std::chrono::seconds extension() { return std::chrono::seconds(600); }

inline void say(const std::string &line)
{
    (void)std::puts(line.c_str());
    (void)std::fflush(stdout);
}

inline void say_result(std::error_code code)
{
    using redlock::errc;
    if (!code)
        say("result ok");
    else if (code == errc::no_quorum || code == errc::unknown || code == errc::cancelled)
        say("result unconfirmed");
    else if (code == errc::lost)
        say("result lost");
    else if (code == errc::closed)
        say("result closed");
    else
        say("result error " + code.message());
}

/// Reads one line without a buffer, which would hide the next line from poll(). Returns nothing at the end of the input.
inline std::optional<std::string> read_order()
{
    std::string order;
    for (char next = 0; read(STDIN_FILENO, &next, 1) == 1; order += next) {
        if (next == '\n')
            return order;
    }
    return std::nullopt;
}

/// The request of the order `acquire`.
inline redlock::request one_attempt(const std::string &name)
{
    return redlock::request(name).auto_extend(false).wait(redlock::milliseconds::zero());
}

/// Obeys the orders that are the same in every way of waiting, and returns whether this is one of them.
inline bool check_or_close(const std::string &order, const redlock::client &client, const std::function<bool()> &is_held)
{
    std::error_code ignored;
    if (order == "check")
        say(is_held() ? "checked held" : "checked lost");
    else if (order == "close-keep" || order == "close-release")
        client.close(order == "close-release", std::chrono::seconds(1), ignored);
    else
        return false;
    return true;
}

/// The main function of an adapter: calls `run(client, form, name)`.
template <class Run>
int run_adapter(int count, char **arguments, Run run) noexcept
{
    if (count != 3)
        return 2;
    try {
        const redlock::client client = redlock::client::from_environment();
        run(client, arguments[1], arguments[2]);
        return 0;
    } catch (const std::exception &failed) {
        (void)std::puts(failed.what());
        return 1;
    }
}

} // namespace crossings

#endif
