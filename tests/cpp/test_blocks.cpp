// Tests what a mutex and a semaphore do beyond a lease: tools/servers run 3 -- test_blocks. It is linked into the program of
// test_lifetimes.cpp.
#include "support.hpp"

#include <mutex>

using namespace test;

namespace {

/// Removes a lock from under its holder, and waits until the holder knows it.
void take_away(const redlock::client &client, const redlock::lease &lease)
{
    CHECK(client.force_unlock(lease.resource()) == 1);
    await([&] { return lease.state() == redlock::lease_state::lost; });
}

/// The message of the error that the function throws, or "".
template <class Function>
std::string error_of(Function function)
{
    try {
        function();
    } catch (const redlock::error &error) {
        return error.what();
    }
    return "";
}

} // namespace

TEST_CASE("a close tells readers and permits to stop, and extends them until their release")
{
    const redlock::client c = patient(), other = patient();
    const std::string index = fresh("index"), pool = fresh("pool"), nested = fresh("nested");
    redlock::shared_mutex readers(c, index, seconds(3));
    redlock::semaphore permits(c, pool, seconds(3), 2);
    redlock::recursive_mutex recursive(c, nested, seconds(3));
    readers.lock_shared();
    permits.acquire();
    recursive.lock();

    c.close(true, seconds(10));
    CHECK_FALSE((readers.held() || permits.held() || recursive.held()));
    CHECK(readers.current().why_lost().code() == redlock::errc::closed);
    std::this_thread::sleep_for(milliseconds(3200));
    CHECK((other.inspect(index).is_held() && other.inspect(pool).is_held() && other.inspect(nested).is_held()));

    // The last step of the work may lock again, and an orderly end prints nothing.
    CHECK(recursive.try_lock());
    recursive.unlock();
    const auto release_all = [&] {
        readers.unlock_shared();
        permits.release();
        recursive.unlock();
    };
    CHECK(stderr_of(release_all).empty());
    CHECK_FALSE((other.inspect(index).is_held() || other.inspect(pool).is_held() || other.inspect(nested).is_held()));
}

TEST_CASE("a loss that nobody is told of is printed once")
{
    const redlock::client c = patient(), other = patient();
    const std::string name = fresh("printed");
    redlock::mutex mutex(c, name);
    std::string printed;

    SUBCASE("by a guard")
    {
        printed = stderr_of([&] {
            const std::lock_guard<redlock::mutex> guard(mutex);
            take_away(other, mutex.current());
        });
    }
    SUBCASE("by a guard after a close")
    {
        printed = stderr_of([&] {
            const std::lock_guard<redlock::mutex> guard(mutex);
            take_away(other, mutex.current());
            c.close(false, seconds(10));
        });
    }
    SUBCASE("by a lease")
    {
        printed = stderr_of([&] { take_away(other, c.lock(name)); });
    }
    CHECK_MESSAGE((has(printed, "lock lost") && has(printed, name) && printed.find('\n') == printed.size() - 1), printed);
}

TEST_CASE("a loss that is returned or observed is not printed")
{
    record heard;
    const redlock::client observed = patient(heard.options()), c = patient();
    const auto lose_two_locks = [&] {
        take_away(c, observed.lock(fresh("observed")));

        redlock::mutex mutex(c, fresh("returned"));
        mutex.lock();
        take_away(c, mutex.current());
        std::error_code code;
        mutex.unlock(code);
        CHECK(code == redlock::errc::lost);
    };
    CHECK(stderr_of(lose_two_locks).empty());
    CHECK(has(heard.take(), "lost "));
}

TEST_CASE("a minimum hold time needs a wait wherever the default has no limit")
{
    const redlock::client c = patient();
    const redlock::request job = redlock::request(fresh("job")).min_hold(seconds(60));
    redlock::mutex mutex(c, job);
    redlock::semaphore permits(c, redlock::request(job).limit(2));
    std::error_code code;
    CHECK_FALSE(c.lock(job, code));
    CHECK(code == redlock::errc::invalid);
    CHECK(has(error_of([&] { (void)c.lock(job); }), "once per interval"));
    CHECK(has(error_of([&] { permits.acquire(); }), "once per interval"));

    // A wait that is given to one call is accepted, and does not count for the next.
    CHECK(mutex.try_lock_for(redlock::no_limit));
    mutex.unlock();
    CHECK(has(error_of([&] { mutex.lock(); }), "once per interval"));
}

TEST_CASE("a limit on retries is enough for a minimum hold time")
{
    const redlock::client c = patient(), limited = patient(redlock::options().retry_count(0));
    const redlock::request job = redlock::request(fresh("job")).min_hold(seconds(600));
    redlock::mutex mutex(c, redlock::request(job).retries(5));
    mutex.lock();
    mutex.unlock();

    std::error_code code;
    CHECK_FALSE(c.lock(redlock::request(job).retries(0), code));
    CHECK(code == redlock::errc::not_acquired);
    redlock::mutex(limited, job).lock(code);
    CHECK(code == redlock::errc::not_acquired);
}

TEST_CASE("a guard waits no longer than its request says")
{
    const redlock::client c = patient();
    const redlock::request job = redlock::request(fresh("job")).min_hold(seconds(600)).wait(milliseconds(100));
    redlock::mutex mutex(c, job);
    mutex.lock();
    mutex.unlock();

    std::error_code code;
    mutex.lock(code);
    CHECK(code == redlock::errc::not_acquired);
    redlock::semaphore(c, job).acquire(code);
    CHECK(code == redlock::errc::not_acquired);
}

TEST_CASE("a destructor releases the locks of its own thread, and leaves those of others to expire")
{
    const redlock::client c = patient();
    const std::string exclusive = fresh("exclusive"), pool = fresh("pool"), own = fresh("own");
    // As with a global object, the memory stays after the destructor.
    static union remains {
        remains() {}
        ~remains() {}
        struct { redlock::mutex mutex; redlock::semaphore permits; } of;
    } global;
    new (&global.of.mutex) redlock::mutex(c, exclusive, seconds(3));
    new (&global.of.permits) redlock::semaphore(c, pool, seconds(3), 2);
    std::thread([] {
        global.of.mutex.lock();
        global.of.permits.acquire();
    }).join();
    global.of.permits.acquire();

    global.of.mutex.~mutex();
    global.of.permits.~semaphore();
    redlock::mutex(c, own, seconds(600)).lock();
    await([&] { return !c.inspect(own).is_held() && c.inspect(pool).holder_count() == 1; });
    CHECK(c.inspect(exclusive).is_held());
    await([&] { return !c.inspect(exclusive).is_held() && !c.inspect(pool).is_held(); });
}

TEST_CASE("a read lock inside another one passes a waiting writer, but lets no further one pass")
{
    const redlock::client c = patient(), other = patient();
    const std::string index = fresh("index");
    const redlock::request read = redlock::request(index).shared();
    const auto admits_new_reader = [&] { return static_cast<bool>(other.try_lock(read)); };
    redlock::shared_mutex outer(c, index), inner(c, index);
    outer.lock_shared();
    std::thread writer([&] { other.lock(index).unlock(); });
    await([&] { return !admits_new_reader(); });

    std::thread([&] { CHECK_FALSE(inner.try_lock_shared()); }).join();
    CHECK(c.try_lock(read));
    CHECK(inner.try_lock_shared());
    outer.unlock_shared();
    CHECK_FALSE(c.try_lock(read));
    inner.unlock_shared();
    writer.join();
}

TEST_CASE("a close strands no lock of a mutex that was just being locked")
{
    const redlock::client other = patient();
    const std::string name = fresh("returning");
    redlock::client c;
    // The observer runs after the grant, and before the block begins.
    redlock::observer closer;
    closer.acquired = [&](const std::string &, redlock::observer::seconds) { c.close(false, seconds(10)); };
    c = patient(redlock::options().observed_by(closer));

    std::error_code code;
    redlock::mutex(c, name, seconds(600)).lock(code);
    CHECK(code == redlock::errc::closed);
    await([&] { return !other.inspect(name).is_held(); });
}

TEST_CASE("tokens and names outlive their lease and their inspection")
{
    const redlock::client c = patient();
    const std::string name = fresh("export");
    redlock::lease lease = c.lock(name, seconds(600));
    const auto token = lease.token(), resource = lease.resource();
    lease.detach();
    const auto inspected = c.inspect(name).token();
    const auto holder = c.inspect(name).holder(0);

    CHECK((resource.str() == name && inspected.str() == token.str() && holder.token.str() == token.str()));
    c.unlock_token(resource, token);
}

TEST_CASE("a forced unlock spares a chosen token unless any token is accepted")
{
    const redlock::client c = patient();
    const std::string name = fresh("chosen");
    const redlock::lease lease = c.lock(redlock::request(name).token("worker-7"));
    CHECK(has(error_of([&] { c.force_unlock(name); }), "any_token"));
    CHECK(c.force_unlock_any_token(name) == 1);
    await([&] { return !lease.held(); });
    (void)stderr_of([&] { lease.unlock_and_print_loss(); });
}
