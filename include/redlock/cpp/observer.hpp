// redlock/cpp/observer.hpp - part of redlock.hpp: what a program is told about its locks.

#ifndef REDLOCK_CPP_OBSERVER_HPP
#define REDLOCK_CPP_OBSERVER_HPP

#include <functional>

#include "error.hpp"
#include "thread.hpp"

namespace redlock {

/// Is told what happens to the locks of a client, for metrics and traces: see options::observed_by(). Each function may be empty.
/// Every lock that was acquired is later reported once more, as released or as lost. The name of a lock of several resources is
/// all of them, separated by ", ".
///
/// The functions run in the threads that use the locks, also at the same time, until the last lease is destroyed. A loss is
/// reported by the first call that finds it: held(), wait_lost(), extend(), unlock(), at the latest the destructor. Their
/// exceptions are ignored.
struct observer {
    using seconds = std::chrono::duration<double>;

    std::function<void(const std::string &name, seconds waited)> acquired;
    /// Also if too few nodes have confirmed the release, or the program has abandoned the lease.
    std::function<void(const std::string &name, seconds held)> released;
    std::function<void(const std::string &name, const char *why)> lost;
    /// A call has ended without the lock: it was busy, too few nodes answered, or the wait was cancelled. Invalid arguments, a
    /// closed client and signals are not reported.
#if REDLOCK_HPP_STANDARD >= 201402L // The initialiser spares programs that list three functions a warning. C++11 forbids it.
    std::function<void(const std::string &name, seconds waited, const char *why)> not_acquired{};
#else
    std::function<void(const std::string &name, seconds waited, const char *why)> not_acquired;
#endif
};

namespace detail {

template <class Function, class... Values>
void call_observer(const Function &function, const std::string &name, Values... values) noexcept
{
    if (!function)
        return;
    const cancel_later deferred;
#if REDLOCK_HPP_EXCEPTIONS
    try {
        function(name, values...);
    } catch (...) {
        // A fault in the metrics must not leave a lock behind.
    }
#else
    function(name, values...);
#endif
}

} // namespace detail
} // namespace redlock

#endif // REDLOCK_CPP_OBSERVER_HPP
