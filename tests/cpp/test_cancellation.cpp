// Tests that pthread_cancel() takes effect only after a call has returned (C++20): tools/servers run 3 -- test_cancellation.
// It is linked into the program of test_lead.cpp.
#include "support.hpp"

#include <atomic>
#include <coroutine>
#include <functional>
#include <mutex>

#include <pthread.h>

using namespace test;

namespace {

/// A thread whose cancellation is already pending when its work begins, so that any cancellation point acts on it.
class cancelled_thread {
public:
    explicit cancelled_thread(std::function<void()> work) : work_(std::move(work))
    {
        REQUIRE(pthread_create(&thread_, nullptr, run, this) == 0);
    }

    /// Waits for the thread. Returns whether it has finished its work, and was cancelled afterwards.
    bool was_cancelled_after_work() const
    {
        void *result = nullptr;
        REQUIRE(pthread_join(thread_, &result) == 0);
        return has_finished_ && result == PTHREAD_CANCELED;
    }

private:
    static void *run(void *argument)
    {
        cancelled_thread &self = *static_cast<cancelled_thread *>(argument);
        pthread_cancel(pthread_self());
        self.work_();
        self.has_finished_ = true;
        pthread_testcancel();
        return nullptr;
    }

    std::function<void()> work_;
    pthread_t thread_{};
    bool has_finished_ = false;
};

/// A coroutine that starts at once, and that nobody awaits.
struct detached {
    struct promise_type {
        detached get_return_object() noexcept { return {}; }
        std::suspend_never initial_suspend() noexcept { return {}; }
        std::suspend_never final_suspend() noexcept { return {}; }
        void return_void() noexcept {}
        void unhandled_exception() noexcept { std::terminate(); }
    };
};

detached lock_once(redlock::event_loop &loop, std::string name, bool &has_locked)
{
    const redlock::lease lease = co_await loop.lock(redlock::request(name));
    has_locked = lease.held();
}

} // namespace

TEST_CASE("a cancelled thread keeps waiting for a mutex object that another thread has locked")
{
    const redlock::client client = patient();
    redlock::mutex mutex(client, fresh("cancelled"));
    std::atomic<bool> has_timed_out{ false };

    mutex.lock();
    const cancelled_thread waiter([&] {
        has_timed_out = !mutex.try_lock_for(milliseconds(50));
        const std::lock_guard<redlock::mutex> guard(mutex);
    });
    await([&] { return has_timed_out.load(); });
    mutex.unlock();

    CHECK(waiter.was_cancelled_after_work());
    const std::unique_lock<redlock::mutex> afterwards(mutex, seconds(30));
    CHECK(afterwards.owns_lock());
}

TEST_CASE("a cancelled thread gets through an observer that reaches a cancellation point")
{
    int calls = 0;
    redlock::observer told;
    told.acquired = told.released = [&calls](const std::string &, redlock::observer::seconds) {
        pthread_testcancel();
        calls++;
    };
    const redlock::client client = patient(redlock::options().observed_by(told));
    const std::string name = fresh("cancelled");

    CHECK(cancelled_thread([&] { client.lock(name).unlock(); }).was_cancelled_after_work());
    CHECK(calls == 2);
}

TEST_CASE("a cancelled thread destroys a client whose credential provider is running")
{
    std::atomic<bool> is_asked{ false };
    const auto provide = [&is_asked] {
        is_asked = true;
        std::this_thread::sleep_for(milliseconds(500));
        return redlock::credentials();
    };
    auto client = std::make_unique<redlock::client>(nodes(), redlock::options().credentials_from(provide));
    await([&] { return is_asked.load(); });

    CHECK(cancelled_thread([&] { client.reset(); }).was_cancelled_after_work());
}

TEST_CASE("a cancelled thread passes an event between two loops and destroys them")
{
    const redlock::client client = patient();
    const std::string name = fresh("cancelled");
    bool has_locked = false;

    const cancelled_thread thread([&] {
        redlock::event_loop fetching(client), waiting(client);
        lock_once(waiting, name, has_locked);
        // This sleep is no cancellation point. The result reaches `waiting` through `fetching`, unless it comes just too late.
        const redlock::lease pause = client.lock(name + "/pause");
        while (!has_locked) {
            (void)pause.wait_lost(milliseconds(20));
            (void)fetching.dispatch();
            (void)waiting.dispatch();
        }
    });
    CHECK(thread.was_cancelled_after_work());
}
