// redlock/cpp/testing.hpp - part of redlock.hpp: what the tests of an application call.

#ifndef REDLOCK_CPP_TESTING_HPP
#define REDLOCK_CPP_TESTING_HPP

#include "error.hpp"

namespace redlock {
namespace detail {

/// Calls a C function with a URL and a place for its error.
template <class Function>
failure call_with_url(bytes url, Function function)
{
    const std::string text = url.str();
    if (text.find('\0') != std::string::npos)
        return failure(REDLOCK_E_INVALID, "invalid argument: the URL contains a NUL byte");
    redlock_error_t *details = nullptr;
    const redlock_status_t status = function(text.c_str(), &details);
    return failure(status, details);
}

/// `url`: nullptr for all nodes.
inline redlock_status_t advance_memory(const char *url, milliseconds by, redlock_error_t **details) noexcept
{
    return by.count() < 0 ? REDLOCK_E_INVALID : redlock_advance_memory(url, lifetime_ms(by), details);
}

} // namespace detail

/// Deletes all locks in the memory of this process (`memory://per-process`), including their minimum hold times and the records
/// of once(). Call it between tests. It never touches a server. A holder loses its lock as if the key had been deleted, and
/// fencing tokens keep growing.
inline void reset_memory() noexcept
{
    (void)redlock_reset_memory(nullptr, nullptr);
}

/// The same for the node with this URL, if it exists. errc::invalid: it is not a `memory://per-process` URL.
inline void reset_memory(bytes url, failure &why)
{
    why = detail::call_with_url(url, redlock_reset_memory);
}

inline void reset_memory(bytes url, std::error_code &code)
{
    failure why;
    reset_memory(url, why);
    detail::set_code(code, why.status());
}

/// Advances the clocks of all nodes in the memory of this process, by up to ten years. Keys expire, so that holders lose their
/// locks, and the next call of once() gets a new run. The waits of the clients do not move.
inline void advance_memory(milliseconds by, failure &why) noexcept
{
    redlock_error_t *details = nullptr;
    const redlock_status_t status = detail::advance_memory(nullptr, by, &details);
    why = failure(status, details);
}

/// The same for the node with this URL, if it exists. errc::invalid: it is not a `memory://per-process` URL.
inline void advance_memory(milliseconds by, bytes url, failure &why)
{
    why = detail::call_with_url(url, [by](const char *text, redlock_error_t **details) { return detail::advance_memory(text, by, details); });
}

inline void advance_memory(milliseconds by, std::error_code &code) noexcept
{
    detail::set_code(code, detail::advance_memory(nullptr, by, nullptr));
}

inline void advance_memory(milliseconds by, bytes url, std::error_code &code)
{
    failure why;
    advance_memory(by, url, why);
    detail::set_code(code, why.status());
}

#if REDLOCK_HPP_EXCEPTIONS
inline void advance_memory(milliseconds by)
{
    redlock_error_t *details = nullptr;
    const redlock_status_t status = detail::advance_memory(nullptr, by, &details);
    detail::throw_on_error(status, details);
}

inline void advance_memory(milliseconds by, bytes url)
{
    failure why;
    advance_memory(by, url, why);
    if (why)
        throw error(std::move(why));
}

inline void reset_memory(bytes url)
{
    failure why;
    reset_memory(url, why);
    if (why)
        throw error(std::move(why));
}
#endif

} // namespace redlock

#endif // REDLOCK_CPP_TESTING_HPP
