// redlock/cpp/once.hpp - part of redlock.hpp: the schedule and the work of client::once().

#ifndef REDLOCK_CPP_ONCE_HPP
#define REDLOCK_CPP_ONCE_HPP

#include <chrono>
#include <cstdio>
#include <thread>

#include "lease.hpp"
#include "thread.hpp"

namespace redlock {

/// How often a job runs, and what a call of client::once() may do. It converts from a duration. Setters can be chained.
class schedule {
public:
    /// `every`: the shortest time between two runs, from one second to 366 days.
    template <class Rep, class Period>
    schedule(std::chrono::duration<Rep, Period> every) noexcept : every_(detail::rounded_up(every))
    {
    }

    /// Takes over an unfinished run, but begins no new one. Make such a call when a machine starts, because a deployment
    /// replaces the standbys too.
    schedule &resume(bool on = true) noexcept { return set(REDLOCK_ONCE_RESUME, on); }
    /// Lets this call repeat a run that has failed. A run is given up after three starts that have failed or crashed.
    schedule &retry_failed(bool on = true) noexcept { return set(REDLOCK_ONCE_RETRY_FAILED, on); }
    /// Never starts the job twice in a run, even if its machine is stopped or dies.
    schedule &no_takeover(bool on = true) noexcept { return set(REDLOCK_ONCE_NO_TAKEOVER, on); }

private:
    friend class client;

    schedule &set(std::uint32_t flag, bool on) noexcept
    {
        flags_ = on ? flags_ | flag : flags_ & ~flag;
        return *this;
    }
    /// Makes the request a call that begins now. The lock call reports a wrong interval, with the library's message.
    void begin_call(request &what) const noexcept
    {
        (void)redlock_request_set_once(what.get(), detail::lifetime_ms(every_), flags_);
        // A request waits without limit by default, which would take the place of the library's default for a standby.
        if (!what.has_wait())
            what.wait(every_ - every_ / 10);
        (void)redlock_request_set_ignore_signals(what.get(), 1);
    }

    milliseconds every_;
    std::uint32_t flags_ = 0;
};

namespace detail {

// Calls the work with the lease if it takes one. The last parameter prefers the first overload.
template <class Work>
auto call_work(Work &work, const lease &held, int) -> decltype(work(held))
{
    return work(held);
}
template <class Work>
auto call_work(Work &work, const lease &, long) -> decltype(work())
{
    return work();
}

template <class Work>
bool succeeds(Work &work, const lease &held, std::true_type /* returns void */)
{
    call_work(work, held, 0);
    return true;
}
template <class Work>
bool succeeds(Work &work, const lease &held, std::false_type /* returns void */)
{
    // An int or a std::error_code would convert to the opposite of what it means.
    static_assert(std::is_same<decltype(call_work(work, held, 0)), bool>::value,
                  "the work of once() must return void, or a bool that says whether it has succeeded");
    return call_work(work, held, 0);
}

/// The part of client::once() after it has got the run. `IsStopping` says whether the caller has requested a stop.
template <class IsStopping>
class job_run {
public:
    job_run(const lease &held, const redlock_canceller_t *stop, IsStopping is_stopping) noexcept
        : held_(held), stop_(stop), is_stopping_(std::move(is_stopping))
    {
    }

    /// Runs the work, and releases the lock with its outcome.
    template <class Work>
    failure perform(Work &work) const
    {
        const std::is_void<decltype(call_work(work, held_, 0))> returns_void{};
        bool has_succeeded = false;
        held_.impl_->has_begun_run = true;
#if REDLOCK_HPP_EXCEPTIONS
        try {
            has_succeeded = succeeds(work, held_, returns_void);
        } catch (...) {
            (void)end(false);
            throw;
        }
#else
        has_succeeded = succeeds(work, held_, returns_void);
#endif
        return end(has_succeeded);
    }

private:
    /// Gives a stop 200 ms to arrive after a failure, because a shutdown may reach the job's child process first.
    bool awaits_stop() const noexcept
    {
        const cancel_later deferred;
        for (int naps = 0; naps < 20 && !is_stopping_() && held_.held(); ++naps)
            std::this_thread::sleep_for(milliseconds(10));
        return is_stopping_();
    }
    failure end(bool has_succeeded) const noexcept
    {
        const bool is_stopped = !has_succeeded && awaits_stop();
        if (!is_stopped)
            (void)redlock_lease_finish(held_.get(), has_succeeded ? 1 : 0);

        failure released = held_.unlock_until(stop_);
        if (released.status() == REDLOCK_E_LOST || released.status() == REDLOCK_E_CLOSED)
            return released;
        if (released) {
            // An error would make the caller repeat work that is done.
            const cancel_later deferred;
            (void)std::fprintf(stderr, "redlock: the end of the run is not confirmed: %s\n", released.message());
        }
        if (has_succeeded)
            return failure();
        return is_stopped ? failure(REDLOCK_E_CANCELLED) : failure(REDLOCK_E_RUN_FAILED, "run failed: the work has returned false");
    }

    const lease &held_;
    const redlock_canceller_t *stop_;
    IsStopping is_stopping_;
};

} // namespace detail
} // namespace redlock

#endif // REDLOCK_CPP_ONCE_HPP
