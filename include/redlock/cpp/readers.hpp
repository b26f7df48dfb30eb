// redlock/cpp/readers.hpp - part of redlock.hpp: which threads hold which read locks.

#ifndef REDLOCK_CPP_READERS_HPP
#define REDLOCK_CPP_READERS_HPP

#include <algorithm>
#include <cstddef>
#include <iterator>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <thread>
#include <utility>
#include <vector>

namespace redlock {
namespace detail {

/// The read locks of a client's threads. A read lock inside another one must pass a waiting writer, because each would wait
/// for the other. Such a lock is not recorded itself, or a chain of readers could starve the writer.
template <class Lease>
class readers {
public:
    /// Whether this thread holds a recorded read lock on each of the names.
    bool reads_all(const std::vector<std::string> &names) const
    {
        const std::lock_guard<std::mutex> guard(mutex_);
        return std::all_of(names.begin(), names.end(), [this](const std::string &name) {
            const auto found = leases_.find(reader(std::this_thread::get_id(), name));
            return found != leases_.end() && is_held(found->second);
        });
    }

    /// Records a read lock of this thread.
    void add(const std::vector<std::string> &names, const std::shared_ptr<Lease> &lease)
    {
        const std::lock_guard<std::mutex> guard(mutex_);
        if (leases_.size() >= sweep_size_)
            sweep();
        for (const std::string &name : names) {
            std::weak_ptr<Lease> &outermost = leases_[reader(std::this_thread::get_id(), name)];
            if (!is_held(outermost))
                outermost = lease;
        }
    }

private:
    using reader = std::pair<std::thread::id, std::string>;

    static bool is_held(const std::weak_ptr<Lease> &lease) noexcept
    {
        const std::shared_ptr<Lease> alive = lease.lock();
        return alive && alive->is_held();
    }
    /// Leases do not remove themselves, so that their destructors take no mutex, which in a forked child may stay locked.
    void sweep()
    {
        for (auto next = leases_.begin(); next != leases_.end();)
            next = next->second.expired() ? leases_.erase(next) : std::next(next);
        sweep_size_ = 2 * leases_.size() + 16;
    }

    mutable std::mutex mutex_;
    std::map<reader, std::weak_ptr<Lease>> leases_;
    std::size_t sweep_size_ = 0;
};

} // namespace detail
} // namespace redlock

#endif // REDLOCK_CPP_READERS_HPP
