// redlock/cpp/thread.hpp - part of redlock.hpp: a thread in the background.

#ifndef REDLOCK_CPP_THREAD_HPP
#define REDLOCK_CPP_THREAD_HPP

#if defined(_WIN32)
#include <thread>
#else
#include <pthread.h>
#include <signal.h>
#endif

#include "error.hpp"

namespace redlock {
namespace detail {

/// A thread that receives no signals. Those are for the program's own threads, whose waits they may have to end.
class background_thread {
public:
    using function = void *(*)(void *);

#if defined(_WIN32)
    /// Returns false if the process cannot start a thread.
    bool start(function run, void *argument) noexcept
    {
#if REDLOCK_HPP_EXCEPTIONS
        try {
            thread_ = std::thread(run, argument);
        } catch (const std::exception &) {
            return false;
        }
#else
        thread_ = std::thread(run, argument);
#endif
        return true;
    }
    void join() noexcept { thread_.join(); }

private:
    std::thread thread_;
#else
    /// Returns false if the process cannot start a thread.
    bool start(function run, void *argument) noexcept
    {
        sigset_t all, before;
        sigfillset(&all);
        pthread_sigmask(SIG_SETMASK, &all, &before);
        const int failed = pthread_create(&thread_, nullptr, run, argument);
        pthread_sigmask(SIG_SETMASK, &before, nullptr);
        return failed == 0;
    }
    void join() noexcept { pthread_join(thread_, nullptr); }

private:
    pthread_t thread_{};
#endif
};

} // namespace detail
} // namespace redlock

#endif // REDLOCK_CPP_THREAD_HPP
