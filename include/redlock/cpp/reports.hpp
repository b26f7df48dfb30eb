// redlock/cpp/reports.hpp - part of redlock.hpp: inspections, counters and reports for the log.

#ifndef REDLOCK_CPP_REPORTS_HPP
#define REDLOCK_CPP_REPORTS_HPP

#include "error.hpp"

namespace redlock {

/// One of those who hold a lock. The label is valid as long as the report or its inspection exists.
struct holder_report {
    owned_bytes token;      ///< "redlock-resting": the remainder of a minimum hold time
    const char *label;      ///< nullptr: none
    milliseconds remaining; ///< negative: no expiry
    std::size_t node_count; ///< no more than half of the nodes: it does not have the lock
    bool is_own;            ///< the client that made the inspection has the lock itself
    milliseconds age;       ///< how long it has held the lock; negative: not known
};

/// What has become of a scheduled job's run.
enum class run_state : std::int32_t {
    none = REDLOCK_RUN_NONE, ///< no run is recorded
    running = REDLOCK_RUN_RUNNING,
    done = REDLOCK_RUN_DONE,
    failed = REDLOCK_RUN_FAILED,
    stopped = REDLOCK_RUN_STOPPED, ///< its machine was stopped, and nobody has taken over
    lost = REDLOCK_RUN_LOST        ///< its holder has vanished, and nobody has taken over
};

/// The last run of a job for client::once(). The times are on the servers' clocks, and `time_point()` if there is none.
struct run_report {
    using time_point = std::chrono::system_clock::time_point;

    run_state state;
    std::string holder;      ///< the label of the client that has started the job last; empty: none
    time_point began;        ///< when the job was last started
    time_point ended;        ///< none while the run is running or lost
    time_point last_success; ///< the end of the latest run that has succeeded
};

/// The nodes' replies about one resource. Move-only.
class inspection {
public:
    inspection() noexcept = default;
    explicit inspection(redlock_inspection_t *owned) noexcept : raw_(detail::owned<redlock_inspection_t, redlock_inspection_free>(owned)) {}
    inspection(inspection &&) noexcept = default;
    inspection &operator=(inspection &&) noexcept = default;

    explicit operator bool() const noexcept { return static_cast<bool>(raw_); }
    bool is_held() const noexcept { return redlock_inspection_is_held(get()) != 0; }
    /// The result may outlive the inspection.
    owned_bytes token() const noexcept
    {
        std::size_t size = 0;
        const char *const data = redlock_inspection_token(get(), &size);
        return owned_bytes(bytes(data, size), raw_);
    }
    /// The label in that token, which names the holder; nullptr: none.
    const char *holder() const noexcept { return redlock_inspection_holder(get()); }
    /// Everybody who holds the lock: those who share it, and all of several with a limit.
    std::size_t holder_count() const noexcept { return redlock_inspection_holder_count(get()); }
    holder_report holder(std::size_t index) const noexcept
    {
        const redlock_inspection_t *inspected = get();
        std::size_t size = 0;
        const char *const token = redlock_inspection_holder_token(inspected, index, &size);
        return holder_report{ owned_bytes(bytes(token, size), raw_), redlock_inspection_holder_label(inspected, index),
                              milliseconds(redlock_inspection_holder_remaining_ms(inspected, index)),
                              redlock_inspection_holder_node_count(inspected, index),
                              redlock_inspection_holder_is_own(inspected, index) != 0,
                              milliseconds(redlock_inspection_holder_age_ms(inspected, index)) };
    }
    /// Negative: the key has no expiry, and was not set by this library.
    milliseconds remaining() const noexcept { return milliseconds(redlock_inspection_remaining_ms(get())); }
    /// How long the lock has been held. Negative if it is free, or if its owner token does not tell.
    milliseconds age() const noexcept { return milliseconds(redlock_inspection_age_ms(get())); }
    run_report last_run() const
    {
        const auto at = [](std::uint64_t ms) { return run_report::time_point(milliseconds(static_cast<milliseconds::rep>(ms))); };
        return run_report{ static_cast<run_state>(redlock_inspection_run_state(get())), bytes(redlock_inspection_run_holder(get())).str(),
                           at(redlock_inspection_run_began_ms(get())), at(redlock_inspection_run_ended_ms(get())),
                           at(redlock_inspection_last_success_ms(get())) };
    }
    std::size_t node_count_held() const noexcept { return redlock_inspection_node_count_held(get()); }
    std::size_t node_count() const noexcept { return redlock_inspection_node_count(get()); }
    node_report node(std::size_t index) const noexcept
    {
        const redlock_inspection_t *inspected = get();
        return node_report{ redlock_inspection_node_url(inspected, index), redlock_inspection_node_outcome(inspected, index),
                            redlock_inspection_node_text(inspected, index), milliseconds::zero(),
                            milliseconds(redlock_inspection_node_remaining_ms(inspected, index)), nullptr };
    }
    redlock_inspection_t *get() const noexcept { return raw_.get(); }

private:
    std::shared_ptr<redlock_inspection_t> raw_;
};

/// A snapshot of the counters of a client. Pass get() to the redlock_stats_ functions for single nodes. Move-only.
class stats {
public:
    stats() noexcept = default;
    explicit stats(redlock_stats_t *owned) noexcept : raw_(owned) {}

    explicit operator bool() const noexcept { return static_cast<bool>(raw_); }
    std::uint64_t attempts() const noexcept { return redlock_stats_attempts(get()); }
    std::uint64_t acquired() const noexcept { return redlock_stats_acquired(get()); }
    std::uint64_t contended() const noexcept { return redlock_stats_contended(get()); }
    std::uint64_t no_quorum() const noexcept { return redlock_stats_no_quorum(get()); }
    std::uint64_t released() const noexcept { return redlock_stats_released(get()); }
    std::uint64_t extended() const noexcept { return redlock_stats_extended(get()); }
    std::uint64_t lost() const noexcept { return redlock_stats_lost(get()); }
    std::size_t node_count() const noexcept { return redlock_stats_node_count(get()); }
    redlock_stats_t *get() const noexcept { return raw_.get(); }

private:
    detail::owned<redlock_stats_t, redlock_stats_free> raw_;
};

/// Says why a call is still waiting for a lock, or what is wrong with a lease. Move-only.
class wait_report {
public:
    wait_report() noexcept = default;
    explicit wait_report(redlock_wait_report_t *owned) noexcept : raw_(detail::owned<redlock_wait_report_t, redlock_wait_report_free>(owned)) {}
    wait_report(wait_report &&) noexcept = default;
    wait_report &operator=(wait_report &&) noexcept = default;

    explicit operator bool() const noexcept { return static_cast<bool>(raw_); }
    /// A complete line for a log, borrowed from the report.
    const char *message() const noexcept { return redlock_wait_report_message(get()); }
    /// One of the REDLOCK_LEVEL_ values. REDLOCK_LEVEL_NONE marks a repetition that need not be logged.
    std::int32_t level() const noexcept { return redlock_wait_report_level(get()); }
    /// One of the REDLOCK_WAIT_ or REDLOCK_REPORT_ values.
    std::int32_t reason() const noexcept { return redlock_wait_report_reason(get()); }
    /// The lock name. For a wait, it is the name that is in the way.
    owned_bytes resource() const noexcept
    {
        std::size_t size = 0;
        const char *const data = redlock_wait_report_resource(get(), &size);
        return owned_bytes(bytes(data, size), raw_);
    }
    /// For the other redlock_wait_report_ functions.
    redlock_wait_report_t *get() const noexcept { return raw_.get(); }

private:
    std::shared_ptr<redlock_wait_report_t> raw_;
};

using report = wait_report;

} // namespace redlock

#endif // REDLOCK_CPP_REPORTS_HPP
