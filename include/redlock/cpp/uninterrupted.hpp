// redlock/cpp/uninterrupted.hpp - part of redlock.hpp: a wait for a lock that signals do not disturb.

#ifndef REDLOCK_CPP_UNINTERRUPTED_HPP
#define REDLOCK_CPP_UNINTERRUPTED_HPP

#include "thread.hpp"

namespace redlock {
namespace detail {

/// redlock_lock_request() or lock_uninterrupted().
using lock_function = redlock_status_t (*)(const redlock_t *, const redlock_request_t *, redlock_lease_t **, redlock_error_t **);

/// The arguments and the result of redlock_lock_request(), so that another thread can make the call.
struct lock_call {
    const redlock_t *handle;
    const redlock_request_t *what;
    redlock_lease_t **taken;
    redlock_error_t **error;
    redlock_status_t status;

    /// Replaces the result of the previous call.
    static void *repeat(void *argument) noexcept
    {
        lock_call &call = *static_cast<lock_call *>(argument);
        do {
            redlock_error_free(*call.error);
            *call.error = nullptr;
            call.status = redlock_lock_request(call.handle, call.what, call.taken, call.error);
        } while (call.status == REDLOCK_E_INTERRUPTED);
        return nullptr;
    }
};

/// Like redlock_lock_request(), for a request that waits without limit. `error` must point to a null pointer.
///
/// A signal handler ends a call, and the next call would start at the end of the queue. The caller's thread therefore waits only
/// briefly. A thread that receives no signals does the rest, while the caller's goes on running their handlers.
inline redlock_status_t lock_uninterrupted(const redlock_t *handle, const redlock_request_t *what, redlock_lease_t **taken,
                                           redlock_error_t **error) noexcept
{
#if defined(_WIN32)
    return redlock_lock_request(handle, what, taken, error);
#else
    const milliseconds brief(50);
    const owned<redlock_request_t, redlock_request_free> briefly(redlock_request_copy(what));
    (void)redlock_request_set_wait_ms(briefly.get(), wait_ms(brief));
    const redlock_status_t status = redlock_lock_request(handle, briefly.get(), taken, error);
    if (status != REDLOCK_E_INTERRUPTED && status != REDLOCK_E_NOT_ACQUIRED && status != REDLOCK_E_NO_QUORUM)
        return status;

    lock_call call{ handle, what, taken, error, status };
    background_thread waiter;
    // As in the library's own waits, pthread_cancel() takes effect only afterwards.
    int cancel_state = 0;
    pthread_setcancelstate(PTHREAD_CANCEL_DISABLE, &cancel_state);
    if (waiter.start(lock_call::repeat, &call))
        waiter.join();
    else
        lock_call::repeat(&call);
    pthread_setcancelstate(cancel_state, &cancel_state);
    return call.status;
#endif
}

} // namespace detail
} // namespace redlock

#endif // REDLOCK_CPP_UNINTERRUPTED_HPP
