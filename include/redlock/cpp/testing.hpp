// redlock/cpp/testing.hpp - part of redlock.hpp: what the tests of an application call.

#ifndef REDLOCK_CPP_TESTING_HPP
#define REDLOCK_CPP_TESTING_HPP

#include "error.hpp"

namespace redlock {

/// Deletes all locks in the memory of this process (`memory://per-process`), including their minimum hold times. Call it between
/// tests. It never touches a server. A holder loses its lock as if the key had been deleted, and fencing tokens keep growing.
inline void reset_memory() noexcept
{
    (void)redlock_reset_memory(nullptr, nullptr);
}

/// The same for the node with this URL, if it exists. errc::invalid: it is not a `memory://per-process` URL.
inline void reset_memory(bytes url, failure &why)
{
    const std::string text = url.str();
    if (text.find('\0') != std::string::npos) {
        why = failure(REDLOCK_E_INVALID, "invalid argument: the URL contains a NUL byte");
        return;
    }
    redlock_error_t *details = nullptr;
    const redlock_status_t status = redlock_reset_memory(text.c_str(), &details);
    why = failure(status, details);
}

inline void reset_memory(bytes url, std::error_code &code)
{
    failure why;
    reset_memory(url, why);
    detail::set_code(code, why.status());
}

#if REDLOCK_HPP_EXCEPTIONS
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
