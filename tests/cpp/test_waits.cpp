// Tests the conversion of waits and deadlines: tools/servers run 3 -- test_waits. It is linked into the program of test_lifetimes.cpp.
#include "support.hpp"

#include <functional>

using namespace test;

namespace {

using std::chrono::hours;
using distant_deadline = std::chrono::time_point<std::chrono::system_clock, seconds>;

milliseconds converted(redlock::wait_time time) { return time; }

/// A setting of an application that converts to a duration.
struct setting {
    operator milliseconds() { return milliseconds(7); }
};

struct derived : seconds {
    derived() : seconds(seconds::max()) {}
};

/// Whether a call gets a lock that another client holds until its TTL expires.
bool outwaits_a_holder(const std::function<bool(const redlock::client &, const std::string &)> &acquire)
{
    static const redlock::client holder = patient(), waiter = patient();
    const std::string name = fresh("wait");
    holder.lock(name, milliseconds(500)).abandon();
    return acquire(waiter, name);
}

} // namespace

TEST_CASE("a wait accepts what converts to milliseconds, and saturates")
{
    CHECK(converted(seconds::max()) == redlock::no_limit);
    CHECK(converted(hours::max()) == redlock::no_limit);
    CHECK(converted(std::chrono::duration<std::uint64_t, std::milli>::max()) == redlock::no_limit);
    CHECK(converted(derived()) == redlock::no_limit);
    CHECK(converted(hours::min()) == milliseconds(0));
    CHECK(converted(hours(24 * 365)) == hours(24 * 365));
    CHECK(converted({ seconds(2) }) == milliseconds(2000));
    CHECK(converted({}) == milliseconds(0));
    CHECK(converted(setting()) == milliseconds(7));
    const std::atomic<milliseconds> shared{ milliseconds(3) };
    CHECK(converted(shared) == milliseconds(3));
    CHECK(redlock::request("name").wait({}).has_wait());
    static_assert(!std::is_convertible<int, redlock::wait_time>::value, "a number has no unit");
}

TEST_CASE("a wait that is too long for milliseconds has no limit")
{
    using redlock::client;
    using name = const std::string &;
    const seconds ttl(30), longest = seconds::max();
    CHECK(outwaits_a_holder([&](const client &c, name n) { return bool(c.try_lock(redlock::request(n).wait(longest))); }));
    CHECK(outwaits_a_holder([&](const client &c, name n) { return bool(c.try_lock(n, ttl, longest)); }));
    CHECK(outwaits_a_holder([&](const client &c, name n) { return bool(c.lock({ n, n + "/2" }, ttl, longest)); }));
    CHECK(outwaits_a_holder([&](const client &c, name n) { return redlock::mutex(c, n).try_lock_until(distant_deadline::max()); }));

    const client c(nodes(), redlock::options().node_timeout(seconds(2)).connect_timeout(seconds(5)));
    c.wait_ready(longest);
    CHECK(c.lock(fresh("wait"), milliseconds(500)).wait_lost(longest));
    c.close(true, longest);
}

TEST_CASE("a wait until the earliest deadline ends at once")
{
    const redlock::client c = patient();
    const std::string name = fresh("wait");
    const redlock::lease held = c.lock(name);
    CHECK_FALSE(redlock::mutex(c, name).try_lock_until(distant_deadline::min()));
    CHECK_FALSE(c.try_lock(name, seconds(30), {}));
}
