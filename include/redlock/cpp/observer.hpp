// redlock/cpp/observer.hpp - part of redlock.hpp: what a program is told about its locks.

#ifndef REDLOCK_CPP_OBSERVER_HPP
#define REDLOCK_CPP_OBSERVER_HPP

#include <functional>

#include "error.hpp"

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
};

namespace detail {

template <class Function, class Value>
void tell(const Function &function, const std::string &name, Value value) noexcept
{
    if (!function)
        return;
#if REDLOCK_HPP_EXCEPTIONS
    try {
        function(name, value);
    } catch (...) {
        // A fault in the metrics must not leave a lock behind.
    }
#else
    function(name, value);
#endif
}

} // namespace detail
} // namespace redlock

#endif // REDLOCK_CPP_OBSERVER_HPP
