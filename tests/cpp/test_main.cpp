// Tests the C++ layer on real servers: tools/servers run 3 -- test_cpp. Compiled once per standard and compiler.
#include "support.hpp"

#include <sys/resource.h>

#include <atomic>
#include <cstdio>
#include <functional>
#include <memory>
#include <thread>
#include <type_traits>

#if __cplusplus >= 201402L
#include <shared_mutex>
#endif

using namespace test;

TEST_CASE("versions are named")
{
    std::printf("C++ %ld, redlock %s\n", static_cast<long>(__cplusplus), redlock::version());
    CHECK(redlock_version_number() == REDLOCK_VERSION_NUMBER);
}

static_assert(!std::is_copy_constructible<redlock::lease>::value, "leases are move-only");
static_assert(std::is_nothrow_move_constructible<redlock::client>::value, "clients move without failure");
static_assert(std::is_nothrow_move_assignable<redlock::lease>::value, "leases move without failure");
static_assert(noexcept(std::declval<redlock::mutex &>().unlock()), "unlock() of a mutex never throws");

TEST_CASE("a client takes one URL as text, and several in braces")
{
    const std::string one = "unix:///dev/null";
    const std::string other = "unix:///dev/zero";
    const auto count = [](const redlock::client &c) { return c.node_count(); };
    CHECK(count(redlock::client("unix:///dev/null")) == 1);
    CHECK(count(redlock::client(one, redlock::options().wake(false))) == 1);
    CHECK(count(redlock::client({ one })) == 1);
    CHECK(count(redlock::client{ one }) == 1);
    CHECK(count(redlock::client({ "unix:///dev/null", "unix:///dev/zero" })) == 2);
    CHECK(count(redlock::client({ one, other })) == 2);
    CHECK(count(redlock::client({ one.c_str(), other.c_str() })) == 2);
    CHECK_FALSE(redlock::client(nullptr));

    setenv("REDLOCK_TEST_URL", one.c_str(), 1);
    CHECK(count(redlock::client(std::getenv("REDLOCK_TEST_URL"))) == 1);
    unsetenv("REDLOCK_TEST_URL");
    redlock::failure why;
    CHECK_FALSE(redlock::client(std::getenv("REDLOCK_TEST_URL"), redlock::options(), why));
    CHECK(std::string(why.message()).find("a variable that is not set") != std::string::npos);
}

TEST_CASE("a lease releases its lock at the end of its block")
{
    const redlock::client c = patient();
    const std::string name = fresh("scope");
    {
        const redlock::lease lease = c.lock(name, seconds(30), milliseconds(0));
        CHECK(lease.held());
        CHECK(lease.resource().str() == name);
        CHECK(lease.remaining() > seconds(20));
        CHECK(lease.node_count_held() >= 2);
        CHECK_FALSE(c.try_lock(name, seconds(30)));
    }
    CHECK(c.try_lock(name, seconds(30), seconds(10)));
}

TEST_CASE("leases move, and are over once")
{
    const redlock::client c = patient();
    const std::string name = fresh("move");
    redlock::lease first = c.lock(name, seconds(30));
    redlock::lease second = std::move(first);
    CHECK_FALSE(first);
    CHECK(first.state() == redlock::lease_state::none);
    std::error_code code;
    first.unlock(code);
    CHECK(code == redlock::errc::invalid);
    second = c.lock(fresh("other"), seconds(30));
    CHECK(c.lock(name, seconds(30), seconds(10)).held());
    second.unlock(code);
    CHECK_FALSE(code);
    CHECK(second.state() == redlock::lease_state::released);
    second.unlock(code);
    CHECK(code == redlock::errc::lost);
}

TEST_CASE("a failure tells its code, its message and the nodes")
{
    const redlock::client c = patient();
    const std::string name = fresh("busy");
    const redlock::lease holder = c.lock(name, seconds(30));
    try {
        (void)c.lock(name, seconds(30), milliseconds(0));
        FAIL("two holders");
    } catch (const redlock::error &e) {
        CHECK(e.code() == redlock::errc::not_acquired);
        CHECK(e.code() == std::errc::resource_unavailable_try_again);
        CHECK(std::string(e.what()).find("not acquired") == 0);
        CHECK(e.details().node_count() == nodes().size());
        CHECK(e.details().node(0).url != nullptr);
        const redlock::error copy = e; // NOLINT: exceptions are copied
        CHECK(std::string(copy.what()) == e.what());
    }
    std::error_code code;
    CHECK_FALSE(c.lock(name, seconds(30), milliseconds(0), code));
    CHECK(code == redlock::errc::not_acquired);
    redlock::failure why;
    CHECK_FALSE(c.lock(redlock::request("", seconds(1)), why));
    CHECK(why.status() == REDLOCK_E_INVALID);
    CHECK_THROWS_AS(redlock::client({ "gopher://x" }), redlock::error);
    CHECK_THROWS_AS(redlock::client(nodes(), redlock::options().node_timeout(milliseconds(-1))), redlock::error);
}

TEST_CASE("requests fence, extend themselves and name their token")
{
    const redlock::client c = patient();
    const std::string name = fresh("request");
    redlock::request what(name, seconds(3));
    what.fence().wait(seconds(5)).auto_extend();
    std::uint64_t before = 0;
    {
        const redlock::lease lease = c.lock(what);
        before = lease.fence();
        CHECK(before > 0);
        await_extension(lease);
        const redlock::inspection seen = c.inspect(name);
        CHECK(seen.is_held());
        CHECK(seen.token().str() == lease.token().str());
        c.unlock_token(name, lease.token());
        CHECK(lease.wait_lost(seconds(10)));
        CHECK_FALSE(lease.held());
    }
    CHECK(c.lock(what).fence() > before);
    CHECK(c.counters().acquired() == 2);
}

TEST_CASE("extend lengthens, and says when there is nothing to extend")
{
    const redlock::client c = patient();
    const redlock::lease lease = c.lock(fresh("extend"), seconds(5));
    lease.extend(seconds(60));
    CHECK(lease.remaining() > seconds(50));
    lease.unlock();
    std::error_code code;
    lease.extend(seconds(60), code);
    CHECK(code == redlock::errc::lost);
    CHECK_THROWS_AS(lease.unlock(), redlock::error);
}

TEST_CASE("a client may go before its leases")
{
    redlock::lease lease;
    {
        const redlock::client c = patient();
        lease = c.lock(fresh("orphan"), seconds(5));
    }
    std::error_code code;
    lease.extend(seconds(5), code);
    CHECK(code == redlock::errc::closed);
}

TEST_CASE("the standard's guards take the mutex, and threads exclude each other")
{
    const redlock::client c = patient();
    redlock::mutex mutex(c, fresh("mutex"), seconds(30));
    redlock::mutex elsewhere(c, redlock::request(redlock::bytes(mutex_name()), seconds(30)));
    int inside = 0;
    int total = 0;
    std::vector<std::thread> threads;
    for (int t = 0; t < 4; t++)
        threads.emplace_back([&] {
            for (int i = 0; i < 25; i++) {
                const std::lock_guard<redlock::mutex> guard(mutex);
                total += ++inside == 1;
                --inside;
            }
        });
    for (std::thread &thread : threads)
        thread.join();
    CHECK(total == 100);
    std::unique_lock<redlock::mutex> one(mutex, std::defer_lock);
    std::unique_lock<redlock::mutex> two(elsewhere, std::defer_lock);
    std::lock(one, two);
    CHECK(mutex.held());
    CHECK(elsewhere.current().held());
#if __cplusplus >= 201703L
    one.unlock();
    two.unlock();
    const std::scoped_lock both(mutex, elsewhere);
    CHECK(mutex.held());
#endif
}

TEST_CASE("timed locks give up, here and among processes")
{
    const redlock::client c = patient();
    const std::string name = fresh("timed");
    redlock::mutex mutex(c, name, seconds(30));
    redlock::mutex other(c, name, seconds(30));
    std::unique_lock<redlock::mutex> held(mutex);
    CHECK_FALSE(other.try_lock());
    CHECK_FALSE(other.try_lock_for(std::chrono::microseconds(50500)));
    CHECK_FALSE(other.try_lock_until(std::chrono::system_clock::now() + milliseconds(50)));
    CHECK_FALSE(other.try_lock_until(std::chrono::system_clock::time_point::min()));
    std::thread([&] { CHECK_FALSE(mutex.try_lock_for(milliseconds(50))); }).join();
    std::thread waiter([&] {
        CHECK(other.try_lock_for(std::chrono::hours(24 * 365 * 200)));
        other.unlock();
    });
    held.unlock();
    waiter.join();
    std::error_code code;
    mutex.lock(code);
    REQUIRE_FALSE(code);
    c.unlock_token(name, mutex.current().token());
    mutex.unlock(code);
    CHECK(code == redlock::errc::lost);
}

TEST_CASE("several locks are taken together or not at all")
{
    const redlock::client c = patient();
    const std::string a = fresh("together"), b = fresh("together");
    {
        const redlock::lease both = c.lock({ a, b }, seconds(30));
        CHECK(both.held());
        CHECK_FALSE(c.try_lock(a, seconds(30)));
        redlock::failure why;
        CHECK_FALSE(c.lock({ fresh("free"), b }, seconds(30), milliseconds(0), why));
        CHECK(std::string(why.message()).find(b) != std::string::npos);
        std::error_code code;
        CHECK_FALSE(c.lock({ b, a }, seconds(30), milliseconds(0), code));
        CHECK(code == redlock::errc::not_acquired);
    }
    redlock::mutex both(c, { b, a }, seconds(30));
    const std::unique_lock<redlock::mutex> guard(both, seconds(10));
    CHECK(guard.owns_lock());
    CHECK_FALSE(c.try_lock(redlock::request(std::vector<std::string>{ a, fresh("free") }, seconds(30))));
    CHECK_THROWS_AS((void)c.try_lock({}, seconds(30)), redlock::error);
}

TEST_CASE("the standard's shared_lock takes a shared mutex, beside others that read")
{
    const redlock::client c = patient(), elsewhere = patient();
    const std::string name = fresh("shared");
    redlock::shared_mutex mutex(c, redlock::request(name, seconds(30)).fence());
    redlock::shared_mutex other(elsewhere, name, seconds(30));
    const auto reads = [&] {
        other.lock_shared();
        CHECK(other.held());
        other.unlock_shared();
    };
    mutex.lock_shared();
    reads();
    mutex.unlock_shared();
#if __cplusplus >= 201402L
    {
        const std::shared_lock<redlock::shared_mutex> reading(mutex);
        std::thread(reads).join();
        CHECK(mutex.held());
        CHECK_FALSE(other.try_lock());
        CHECK_FALSE(mutex.try_lock_for(milliseconds(20)));
    }
#endif
    {
        const std::unique_lock<redlock::shared_mutex> writing(mutex, std::chrono::system_clock::now() + seconds(10));
        CHECK(writing.owns_lock());
        CHECK(mutex.current().fence() > 0);
        CHECK_FALSE(other.try_lock_shared());
        std::error_code code;
        CHECK_FALSE(other.try_lock_shared_for(milliseconds(20), code));
        CHECK(code == redlock::errc::not_acquired);
    }
    CHECK(other.try_lock_shared_until(std::chrono::steady_clock::now() + seconds(10)));
    std::error_code code;
    other.unlock_shared(code);
    CHECK_FALSE(code);
    other.unlock_shared(code);
    CHECK(code == redlock::errc::lost);
}

TEST_CASE("a semaphore has as many places as its limit says")
{
    const redlock::client c = patient(), elsewhere = patient();
    const std::string name = fresh("semaphore");
    redlock::semaphore places(c, name, seconds(30), 3);
    redlock::semaphore others(elsewhere, name, seconds(30), 3);
    places.acquire();
    CHECK(others.try_acquire());
    std::thread([&] { places.acquire(); }).join();
    std::error_code code;
    CHECK_FALSE(others.try_acquire(code));
    CHECK(code == redlock::errc::not_acquired);
    CHECK_FALSE(places.try_acquire_for(milliseconds(20)));
    CHECK(places.held());
    places.release();
    CHECK_FALSE(places.held());
    CHECK(others.try_acquire_until(std::chrono::steady_clock::now() + seconds(10)));
    others.release();
    others.release();
    // A place of a thread that has ended.
    places.release(code);
    CHECK_FALSE(code);
    places.release(code);
    CHECK(code == redlock::errc::lost);
    CHECK_THROWS_AS(redlock::semaphore(c, name, seconds(30), 129).acquire(), redlock::error);
}

TEST_CASE("a lock with a minimum is free when it has passed")
{
    const redlock::client c = patient();
    const std::string name = fresh("minimum");
    const auto start = std::chrono::steady_clock::now();
    CHECK(c.try_lock(redlock::request(name, seconds(30)).min_hold(milliseconds(500))));
    CHECK_FALSE(c.try_lock(name, seconds(30)));
    CHECK(c.try_lock(name, seconds(30), seconds(20)));
    CHECK(std::chrono::steady_clock::now() - start > milliseconds(490));
}

TEST_CASE("a request waits unless it says otherwise, and the holder has a name")
{
    const redlock::client c = patient(redlock::options().label("web-3:812")), other = patient();
    const std::string name = fresh("labelled");
    redlock::lease first = c.lock(name, seconds(30));
    CHECK_FALSE(first.why_lost());
    const redlock::inspection seen = other.inspect(name);
    CHECK(std::string(seen.holder()) == "web-3:812");
    REQUIRE(seen.holder_count() == 1);
    CHECK((seen.holder(0).token.str() == first.token().str() && !seen.holder(0).is_own));
    CHECK(std::string(seen.holder(0).label) == "web-3:812");
    redlock::failure why;
    CHECK_FALSE(other.lock(redlock::request(name, seconds(30)).wait(seconds(0)), why));
    CHECK(std::string(why.message()).find("web-3:812") != std::string::npos);
    CHECK_FALSE(other.lock(name, seconds(30), seconds(0), why));
    CHECK(std::string(why.message()).find("web-3:812") != std::string::npos);
    CHECK_FALSE(other.try_lock(redlock::request(name).report_remaining(false), why));
    CHECK(std::string(why.message()).find("web-3:812") == std::string::npos);
    CHECK_FALSE(other.try_lock(redlock::request(name, seconds(30))));
    std::thread later([&] {
        std::this_thread::sleep_for(milliseconds(100));
        first.unlock();
    });
    CHECK(other.lock(redlock::request(name, seconds(30)).auto_extend()).held());
    later.join();
    CHECK(first.why_lost().code() == redlock::errc::lost);
}

TEST_CASE("every kind of lock without a ttl extends itself")
{
    const redlock::client c = patient();
    const redlock::lease waited = c.lock(fresh("lease")), tried = c.try_lock(fresh("tried"));
    redlock::mutex plain(c, fresh("plain")), several(c, { fresh("one"), fresh("another") });
    redlock::recursive_mutex recursive(c, fresh("recursive"));
    redlock::shared_mutex shared(c, fresh("shared"));
    redlock::semaphore permits(c, fresh("permits"), 2);
    REQUIRE((plain.try_lock() && several.try_lock() && recursive.try_lock() && shared.try_lock_shared() && permits.try_acquire()));
    CHECK(waited.remaining() <= redlock::default_ttl);
    const std::chrono::nanoseconds last_deadline = shared.current().valid_until();
    for (const redlock::lease *lease : { &waited, &tried, &plain.current(), &several.current(), &recursive.current(), &shared.current() }) {
        while (lease->held() && lease->valid_until() <= last_deadline)
            std::this_thread::sleep_for(milliseconds(20));
        CHECK(lease->held());
    }
    while (permits.held() && c.counters().extended() < 7)
        std::this_thread::sleep_for(milliseconds(20));
    CHECK((permits.held() && c.counters().extended() >= 7));
}

TEST_CASE("a server without replicas grants no lock that needs one")
{
    redlock::failure why;
    CHECK_FALSE(patient(redlock::options().min_replicas(1)).try_lock(redlock::request(fresh("replicas")), why));
    CHECK(why.code() == redlock::errc::no_quorum);
    CHECK(std::string(why.message()).find("0 of 1 replicas") != std::string::npos);
}

TEST_CASE("a request is checked without the nodes")
{
    const redlock::client nowhere("unix:///nonexistent", redlock::options().max_ttl(seconds(30)));
    const auto job = redlock::request("job", seconds(10));
    CHECK_NOTHROW(nowhere.check(redlock::request(job).min_hold(seconds(20))));
    CHECK_THROWS_AS(nowhere.check(redlock::request(job).min_hold(seconds(30))), redlock::error);
    redlock::failure why;
    nowhere.check(redlock::request(job).shared().fence(), why);
    CHECK(why.code() == redlock::errc::invalid);
    CHECK(std::string(why.message()).find("fencing token") != std::string::npos);
    std::error_code code;
    nowhere.check(redlock::request(job).limit(129), code);
    CHECK(code == redlock::errc::invalid);
    nowhere.check(job, code);
    CHECK_FALSE(code);
}

TEST_CASE("a recursive mutex is unlocked as often as it was locked")
{
    const redlock::client c = patient();
    redlock::recursive_mutex mutex(c, fresh("recursive"), seconds(30));
    mutex.lock();
    CHECK(mutex.try_lock());
    mutex.unlock();
    CHECK(mutex.held());
    std::thread([&] { CHECK_FALSE(mutex.try_lock()); }).join();
    mutex.unlock();
    std::thread([&] {
        CHECK(mutex.try_lock());
        mutex.unlock();
    }).join();
}

TEST_CASE("a recursive mutex stays locked if its first guard ends before the second, as in coroutines")
{
    const redlock::client c = patient(), other = patient();
    const std::string name = fresh("recursive-order");
    redlock::recursive_mutex mine(c, name, seconds(600));
    redlock::mutex theirs(other, name, seconds(600));
    std::unique_lock<redlock::recursive_mutex> first(mine), second(mine);
    first.unlock();
    CHECK(mine.held());
    CHECK_FALSE(theirs.try_lock());
    second.unlock();
    REQUIRE(theirs.try_lock_for(seconds(60)));
    theirs.unlock();
}

TEST_CASE("a recursive mutex that was lost cannot be locked again by its holder")
{
    const redlock::client c = patient(), other = patient();
    const std::string name = fresh("recursive-lost");
    redlock::recursive_mutex mine(c, redlock::request(name, milliseconds(300)).auto_extend(false));
    redlock::mutex theirs(other, name, seconds(30));
    const std::lock_guard<redlock::recursive_mutex> outer(mine);
    const std::lock_guard<redlock::mutex> next(theirs);
    std::error_code code;
    mine.lock(code);
    CHECK(code == redlock::errc::lost);
    CHECK_THROWS_AS(mine.lock(), redlock::error);
    CHECK_THROWS_AS(mine.try_lock(), redlock::error);
}

TEST_CASE("a setting that is out of range is named")
{
    const auto message_of = [](const std::function<void()> &fails) {
        try {
            fails();
        } catch (const redlock::error &error) {
            return std::string(error.what());
        }
        return std::string("nothing was thrown");
    };
    const redlock::client c = patient();
    CHECK(message_of([] { redlock::client(nodes(), redlock::options().wake(true).node_timeout(milliseconds(0))); }) ==
          "invalid node_timeout");
    CHECK(message_of([&] { (void)c.lock(redlock::request("x", seconds(0))); }) == "invalid ttl");
    CHECK(message_of([&] { redlock::mutex(c, "x", seconds(0)).lock(); }) == "invalid ttl");
    // Where 0 means "none", a time that has passed must not.
    CHECK(message_of([&] { (void)c.lock(redlock::request("x", seconds(1)).max_hold(seconds(-1))); }) == "invalid max_hold");
    CHECK(message_of([] { redlock::client(nodes(), redlock::options().max_ttl(seconds(-1))); }) == "invalid max_ttl");
    std::vector<std::string> urls = nodes();
    urls.back() += std::string("\0rest", 5);
    CHECK(message_of([&] { redlock::client{ urls }; }).find("NUL") != std::string::npos);
}

TEST_CASE("an exception keeps its message when it moves")
{
    redlock::error first{ redlock::failure(REDLOCK_E_LOST) };
    const redlock::error second(std::move(first));
    CHECK(std::string(second.what()) == "lock lost");
    CHECK(std::string(first.what()) == second.what());
}

TEST_CASE("a recursive mutex has deadlines, and codes for those who want no exceptions")
{
    const redlock::client c = patient();
    const std::string name = fresh("recursive-timed");
    redlock::recursive_mutex mutex(c, name, seconds(30));
    redlock::recursive_mutex other(c, name, seconds(30));
    const auto soon = [] { return std::chrono::system_clock::now() + milliseconds(50); };
    std::error_code code;
    CHECK(mutex.try_lock_until(soon() + seconds(10), code));
    CHECK(mutex.try_lock_until(soon(), code));
    CHECK_FALSE(other.try_lock_until(soon(), code));
    CHECK(code == redlock::errc::not_acquired);
    mutex.unlock();
    CHECK_FALSE(other.try_lock_until(soon()));
    mutex.unlock();
    CHECK(other.try_lock_until(soon() + seconds(10)));
    other.unlock();
}

TEST_CASE("requests and options are values")
{
    const auto how = redlock::options().node_timeout(seconds(2)).connect_timeout(seconds(5)).key_prefix("values/");
    const redlock::client c(nodes(), how);
    const std::string name = fresh("copies");
    const auto fenced = redlock::request(name, seconds(30)).fence();
    redlock::request plain = fenced;
    plain.fence(false);
    CHECK(c.lock(fenced).fence() > 0);
    CHECK(c.lock(plain.wait(seconds(10))).fence() == 0);
    plain = fenced;
    CHECK(c.lock(plain.wait(seconds(10))).fence() > 0);
    redlock::mutex mutex(c, redlock::request(name, seconds(30)).auto_extend());
    const std::unique_lock<redlock::mutex> guard(mutex, seconds(10));
    CHECK(guard.owns_lock());
    CHECK(std::string(c.inspect(name).token().str()) == mutex.current().token().str());
}

TEST_CASE("a canceller ends waits, now and later")
{
    const redlock::client c = patient();
    const std::string name = fresh("cancel");
    const redlock::lease holder = c.lock(name, seconds(30));
    const redlock::canceller ender;
    redlock::request what(name, seconds(30));
    what.wait(redlock::forever).ended_by(&ender);
    std::error_code code;
    std::thread canceller([&] {
        std::this_thread::sleep_for(milliseconds(50));
        ender.cancel();
    });
    (void)c.lock(what, code);
    canceller.join();
    CHECK(code == redlock::errc::cancelled);
    CHECK(code == std::errc::operation_canceled);
    CHECK_FALSE(holder.wait_lost(seconds(30), code, &ender));
    CHECK(code == redlock::errc::cancelled);
}

TEST_CASE("closing ends waits and releases leases")
{
    const redlock::client c = patient();
    const redlock::client other = patient();
    const std::string name = fresh("close");
    const redlock::lease lease = c.lock(name, seconds(60));
    std::error_code code;
    c.close(true, seconds(10));
    c.close(true, seconds(10), code);
    CHECK_FALSE(code);
    redlock::failure why;
    c.close(true, seconds(10), why);
    CHECK_FALSE(why);
    CHECK(other.try_lock(name, seconds(5), seconds(5)));
    (void)c.lock(name, seconds(1), milliseconds(0), code);
    CHECK(code == redlock::errc::closed);
}

#if defined(__cpp_lib_jthread)
TEST_CASE("a stop request ends waits")
{
    const redlock::client c = patient();
    const std::string name = fresh("stop");
    const redlock::lease holder = c.lock(name, seconds(30));
    redlock::mutex mutex(c, name, seconds(30));
    std::error_code remote;
    std::error_code local;
    redlock::failure leased;
    redlock::recursive_mutex recursive(c, name, seconds(30));
    std::error_code again;
    redlock::recursive_mutex alone(c, name, seconds(30));
    redlock::shared_mutex index(c, name, seconds(30));
    redlock::semaphore places(c, name, seconds(30), 1);
    std::atomic<int> thrown{ 0 };
    const auto throws = [&](auto &&wait) {
        return std::jthread([&thrown, wait](const std::stop_token &stop) {
            try {
                wait(stop);
            } catch (const redlock::error &e) {
                thrown += e.code() == redlock::errc::cancelled && std::string(e.what()).find("cancelled") == 0;
            }
        });
    };
    {
        std::jthread first([&](std::stop_token stop) { mutex.lock(stop, remote); });
        std::jthread second([&](std::stop_token stop) { mutex.lock(stop, local); });
        std::jthread third([&](std::stop_token stop) { (void)c.lock(name, seconds(30), redlock::forever, stop, leased); });
        std::jthread fourth([&](std::stop_token stop) { recursive.lock(stop, again); });
        const std::jthread throwing[] = { throws([&](const std::stop_token &stop) { alone.lock(stop); }),
                                          throws([&](const std::stop_token &stop) { index.lock(stop); }),
                                          throws([&](const std::stop_token &stop) { index.lock_shared(stop); }),
                                          throws([&](const std::stop_token &stop) { places.acquire(stop); }) };
        std::this_thread::sleep_for(milliseconds(50));
    }
    CHECK(again == redlock::errc::cancelled);
    CHECK(thrown == 4);
    CHECK(remote == redlock::errc::cancelled);
    CHECK(local == redlock::errc::cancelled);
    CHECK(leased.status() == REDLOCK_E_CANCELLED);
}
#endif

#if defined(__cpp_lib_expected)
TEST_CASE("expected holds the lease or the failure")
{
    const redlock::client c = patient();
    const std::string name = fresh("expected");
    const auto lease = c.lock_expected(name, seconds(30), milliseconds(0));
    REQUIRE(lease.has_value());
    const auto second = c.lock_expected(name, seconds(30), milliseconds(0));
    REQUIRE_FALSE(second.has_value());
    CHECK(second.error().status() == REDLOCK_E_NOT_ACQUIRED);
}
#endif

#if defined(__cpp_lib_coroutine)
namespace {

struct task {
    struct promise_type {
        task get_return_object() { return task{ std::coroutine_handle<promise_type>::from_promise(*this) }; }
        std::suspend_never initial_suspend() noexcept { return {}; }
        std::suspend_always final_suspend() noexcept { return {}; }
        void return_void() {}
        void unhandled_exception() { failed = std::current_exception(); }
        std::exception_ptr failed;
    };
    std::coroutine_handle<promise_type> frame;
};

task cycle(redlock::event_loop &loop, std::string name, int &done)
{
    redlock::request what(name, seconds(30));
    what.wait(seconds(30));
    const redlock::lease lease = co_await loop.lock(what);
    co_await loop.extend(lease, seconds(40));
    CHECK(lease.held());
    co_await loop.unlock(lease);
    done++;
}

task watch(redlock::event_loop &loop, std::string name, std::string &token, int &lost)
{
    redlock::request what(name, seconds(30));
    const redlock::lease lease = co_await loop.lock(what);
    token = lease.token().str();
    lost = co_await loop.lost(lease) ? 1 : 2;
}

task keep(redlock::event_loop &loop, std::string name, redlock::lease &held)
{
    redlock::request what(name, seconds(3));
    what.auto_extend(true);
    held = co_await loop.lock(what);
}

task await_loss(redlock::event_loop &loop, const redlock::lease &held)
{
    (void)co_await loop.lost(held);
}

task hold(redlock::event_loop &loop, std::string name, redlock::lease &held)
{
    held = co_await loop.lock(redlock::request(name));
}

task want(redlock::event_loop &loop, std::string name, std::string &got)
{
    std::error_code code;
    const redlock::lease lease = co_await loop.lock(redlock::request(name, seconds(600)).wait(seconds(0)), code);
    got = code ? code.message() : lease.resource().str();
}

task wait_in_vain(redlock::event_loop &loop, std::string name, std::error_code &code)
{
    (void)co_await loop.lock(redlock::request(std::move(name), seconds(30)).wait(seconds(1)), code);
}

task refuse(redlock::event_loop &loop, std::error_code &code, int &thrown)
{
    redlock::request what("", seconds(30));
    (void)co_await loop.lock(what, code);
    try {
        (void)co_await loop.lock(what);
    } catch (const redlock::error &e) {
        thrown = e.code() == redlock::errc::invalid && std::string(e.what()) == "invalid resource";
    }
}

} // namespace

TEST_CASE("a coroutine is told that the descriptors have run out")
{
    const redlock::client c = patient();
    redlock::event_loop loop(c);
    const redlock::request what("unused");
    auto operation = loop.lock(what);
    rlimit usual{};
    REQUIRE(getrlimit(RLIMIT_NOFILE, &usual) == 0);
    const rlimit none{ 0, usual.rlim_max };
    // The steps of co_await are separate here, because sanitizers need descriptors while an exception is thrown.
    setrlimit(RLIMIT_NOFILE, &none);
    const bool waits = operation.await_suspend(std::noop_coroutine());
    setrlimit(RLIMIT_NOFILE, &usual);
    REQUIRE_FALSE(waits);
    CHECK_THROWS_WITH((void)operation.await_resume(), "internal error: the process has no file descriptor to spare");
}

TEST_CASE("coroutines lock, extend, unlock and see a loss")
{
    const redlock::client c = patient();
    redlock::event_loop loop(c);
    const std::string name = fresh("coroutine");
    const std::string watched = fresh("watched");
    int done = 0;
    int lost = 0;
    int thrown = 0;
    std::string token;
    std::error_code code;
    std::vector<task> tasks;
    for (int i = 0; i < 3; i++)
        tasks.push_back(cycle(loop, name, done));
    tasks.push_back(watch(loop, watched, token, lost));
    tasks.push_back(refuse(loop, code, thrown));
    CHECK(code == redlock::errc::invalid);
    CHECK(thrown == 1);
    run(loop, [&] { return done == 3 && !token.empty(); });
    const redlock::client other = patient();
    std::this_thread::sleep_for(milliseconds(100));
    other.unlock_token(watched, token);
    run(loop, [&] { return lost != 0; });
    CHECK(lost == 1);

    // A coroutine that is destroyed while it waits leaves no lock behind.
    const redlock::lease holder = other.lock(name, seconds(30));
    tasks.push_back(cycle(loop, name, done));
    CHECK_FALSE(loop.is_idle());
    for (task &t : tasks) {
        CHECK_FALSE(t.frame.promise().failed);
        t.frame.destroy();
    }
    CHECK(loop.is_idle());
    CHECK_FALSE(loop.dispatch());
}

TEST_CASE("coroutines use the default TTL, and the observer hears of their refusals")
{
    record seen;
    const redlock::client c = patient(seen.options().default_ttl(seconds(60)));
    redlock::event_loop loop(c);
    const std::string name = fresh("refused");
    redlock::lease held;
    std::string got;
    int done = 0;
    const task holder = hold(loop, name, held);
    run(loop, [&] { return static_cast<bool>(held); });
    CHECK(held.remaining() > seconds(30));
    const task skipped = want(loop, name, got);
    run(loop, [&] { return !got.empty(); });
    for (const task &t : { cycle(loop, name, done), skipped, holder })
        t.frame.destroy();
    CHECK(seen.take() == "acquired " + name + "; not_acquired " + name + "; not_acquired " + name + "; ");
}

TEST_CASE("a loop sleeps while its coroutine waits for a lock")
{
    const redlock::client c = patient();
    const std::string name = fresh("asleep");
    const redlock::lease busy = patient().lock(name, seconds(600));
    redlock::event_loop loop(c);
    std::error_code code;
    const task waiting = wait_in_vain(loop, name, code);

    int turns = 0;
    run(loop, [&] {
        turns++;
        return loop.is_idle();
    });
    CHECK(code == redlock::errc::not_acquired);
    CHECK(turns < 300);
    waiting.frame.destroy();
}

TEST_CASE("each loop of a client gets the results of its own operations")
{
    const redlock::client c = patient();
    const std::string a = fresh("a"), b = fresh("b");
    std::string got_a, got_b;
    redlock::event_loop first(c), second(c);
    const task of_first = want(first, a, got_a), of_second = want(second, b, got_b);
    run(second, [&] { return !got_b.empty() && c.counters().acquired() == 2; });
    CHECK((got_a.empty() && got_b == b));
    // The second loop has fetched the result of the first one, which must wake up for it.
    pollfd ready = { first.fd(), POLLIN, 0 };
    CHECK(poll(&ready, 1, 0) == 1);
    CHECK_FALSE(first.dispatch());
    CHECK(got_a == a);
    run(first, [&] { return poll(&ready, 1, 0) == 0; });
    of_first.frame.destroy();
    of_second.frame.destroy();
}

TEST_CASE("a loop that ends releases what it has not fetched, and leaves nothing to the next one")
{
    const redlock::client c = patient(), other = patient();
    const std::string a = fresh("a"), b = fresh("b");
    const redlock::lease busy = other.lock(b);
    std::string got;
    {
        redlock::event_loop first(c);
        const task given_up = want(first, a, got);
        while (c.counters().acquired() == 0)
            c.inspect(b);
        given_up.frame.destroy();
    }
    CHECK(other.try_lock(a, seconds(30), seconds(20)));
    redlock::event_loop second(c);
    const task job = want(second, b, got);
    run(second, [&] { return !got.empty(); });
    CHECK(got == "not acquired");
    job.frame.destroy();
}

TEST_CASE("loops in several threads share a client")
{
    const redlock::client c = patient();
    std::vector<std::thread> threads;
    for (int i = 0; i < 3; i++) {
        threads.emplace_back([&c, name = fresh("thread")] {
            redlock::event_loop loop(c);
            for (int round = 0; round < 50; round++) {
                std::string got;
                const task job = want(loop, name + std::to_string(round), got);
                for (pollfd ready = { loop.fd(), POLLIN, 0 }; got.empty() && poll(&ready, 1, 30000) == 1;)
                    (void)loop.dispatch();
                CHECK(got == name + std::to_string(round));
                job.frame.destroy();
            }
        });
    }
    for (std::thread &thread : threads)
        thread.join();
}

TEST_CASE("a lease extends itself while its loop is busy, but not when that has ended")
{
    const redlock::client c = patient();
    auto loop = std::make_unique<redlock::event_loop>(c);
    redlock::lease held;
    const task locking = keep(*loop, fresh("busy"), held);
    run(*loop, [&] { return held.held(); });
    await_extension(held);
    loop.reset();
    await([&] { return !held.held(); });
    locking.frame.destroy();
}

TEST_CASE("a busy loop gets no further lock, although it has just begun to wait for a loss")
{
    const redlock::client c = patient(), rival = patient();
    const std::string name = fresh("wanted");
    const redlock::lease other = rival.lock(name, seconds(600));
    redlock::event_loop loop(c);
    redlock::lease wanted, held;
    const task waiting = hold(loop, name, wanted), locking = keep(loop, fresh("busy"), held);
    run(loop, [&] { return held.held(); });
    const task watching = await_loss(loop, held);

    // The library's thread has taken over from the loop when it extends the lease.
    await_extension(held);
    other.unlock();
    await_extension(held);
    CHECK(!rival.inspect(name).is_held());

    run(loop, [&] { return wanted.held(); });
    for (const task &t : { waiting, locking, watching })
        t.frame.destroy();
}

TEST_CASE("closing the client ends the wait for a loss")
{
    for (const bool releases : { true, false }) {
        const redlock::client c = patient();
        redlock::event_loop loop(c);
        int lost = 0;
        std::string token;
        const task holder = watch(loop, fresh("closed"), token, lost);
        run(loop, [&] { return !token.empty(); });
        std::thread closer([&] { c.close(releases, seconds(10)); });
        run(loop, [&] { return lost != 0; });
        closer.join();
        CHECK(lost == (releases ? 2 : 1));
        CHECK(loop.is_idle());
        holder.frame.destroy();
    }
}
#endif
