// redlock/cpp/thread.hpp - part of redlock.hpp: a thread in the background, and the cancellation of threads.

#ifndef REDLOCK_CPP_THREAD_HPP
#define REDLOCK_CPP_THREAD_HPP

#if defined(_WIN32)
#include <thread>
#else
#include <pthread.h>
#include <signal.h>
#endif

#include "error.hpp"

#if defined(_WIN32) && !defined(_WINDOWS_)
// As in <windows.h>, whose macros would break programs that do not expect them.
#if defined(NO_STRICT)
typedef void *HMODULE;
#else
typedef struct HINSTANCE__ *HMODULE;
#endif
extern "C" __declspec(dllimport) int __stdcall GetModuleHandleExW(unsigned long, const wchar_t *, HMODULE *);
extern "C" __declspec(dllimport) int __stdcall FreeLibrary(HMODULE);
#endif

namespace redlock {
namespace detail {

/// Defers pthread_cancel() while it exists, as the C API does. A cancellation inside a noexcept function would end the process.
class cancel_later {
public:
    cancel_later(const cancel_later &) = delete;
    cancel_later &operator=(const cancel_later &) = delete;

#if defined(_WIN32)
    // These are not defaulted, because compilers would then report the object as unused.
    cancel_later() noexcept {}
    ~cancel_later() {}
#else
    cancel_later() noexcept { (void)pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &state_before_); }
    ~cancel_later()
    {
        int ignored = 0;
        (void)pthread_setcancelstate(state_before_, &ignored);
    }

private:
    int state_before_ = PTHREAD_CANCEL_ENABLE;
#endif
};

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
        // A DLL stays loaded while the thread runs its code. Otherwise FreeLibrary() could run a destructor that joins the
        // thread, under the loader lock that the thread needs in order to exit.
        static const wchar_t in_this_module = 0;
        const unsigned long from_address = 4; // GET_MODULE_HANDLE_EX_FLAG_FROM_ADDRESS
        (void)GetModuleHandleExW(from_address, &in_this_module, &module_);
        return true;
    }
    void join() noexcept
    {
        thread_.join();
        (void)FreeLibrary(module_);
    }

private:
    std::thread thread_;
    HMODULE module_ = nullptr;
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
    void join() noexcept
    {
        const cancel_later deferred;
        pthread_join(thread_, nullptr);
    }

private:
    pthread_t thread_{};
#endif
};

} // namespace detail
} // namespace redlock

#endif // REDLOCK_CPP_THREAD_HPP
