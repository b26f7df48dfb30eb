// Tests the forms of client::once(). The conformance tables have its behaviour. It is linked into the program of test_lead.cpp.
#include "support.hpp"

#include <future>
#include <stop_token>

using namespace test;
using namespace std::chrono_literals;

TEST_CASE("work that returns false fails the run for every machine, until a call may repeat it")
{
    const redlock::client c = patient();
    const std::string name = fresh("job");
    std::error_code code;
    CHECK(c.once(name, 1h, [] { return false; }, code));
    CHECK(code == redlock::errc::run_failed);
    CHECK_FALSE(c.once(name, 1h, [] { return true; }, code));
    CHECK(code == redlock::errc::run_failed);

    CHECK(c.once(name, redlock::schedule(1h).retry_failed(), [](const redlock::lease &lease) { return lease.held(); }));
    CHECK_FALSE(c.once(name, 1h, [] {}));
    CHECK_FALSE(c.once(name, 1h, [] {}, code));
    CHECK(code == redlock::errc::not_acquired);
}

TEST_CASE("a stop token ends a standby, and leaves the run of a job that fails to the next call")
{
    const redlock::client c = patient();
    const std::string name = fresh("job");
    std::stop_source machine;
    const auto work = [&] {
        auto standby = std::async(std::launch::async, [&] { return c.once(name, 1h, machine.get_token(), [] {}); });
        CHECK(standby.wait_for(200ms) == std::future_status::timeout);
        machine.request_stop();
        CHECK_FALSE(standby.get());
        return false;
    };
    redlock::failure why;
    CHECK(c.once(name, 1h, machine.get_token(), work, why));
    CHECK(why.code() == redlock::errc::cancelled);

    await([&] { return c.inspect(name).last_run().state == redlock::run_state::stopped; });
    CHECK(c.once(name, redlock::schedule(1h).resume(), [] {}));
}

TEST_CASE("a failure just before a stop leaves the run to the next call")
{
    const redlock::client c = patient();
    const std::string name = fresh("job");
    const redlock::canceller stop;
    std::jthread shutdown;
    const auto work = [&] {
        shutdown = std::jthread([&stop] {
            std::this_thread::sleep_for(10ms);
            stop.cancel();
        });
        return false;
    };
    CHECK(c.once(name, 1h, stop, work));
    CHECK(c.once(name, redlock::schedule(1h).resume(), [] {}));
}

TEST_CASE("a job that drops its minimum hold time is still resumed after a stop")
{
    const redlock::client c = patient();
    const std::string name = fresh("job");
    const redlock::canceller stop;
    const auto work = [&stop](const redlock::lease &lease) {
        stop.cancel();
        lease.drop_min_hold();
        return false;
    };
    CHECK(c.once(name, 1h, stop, work));
    CHECK(c.once(name, redlock::schedule(1h).resume(), [] {}));
}

TEST_CASE("the canceller of a request stops its standby and its job")
{
    const redlock::client c = patient();
    const std::string name = fresh("job");
    const redlock::canceller stop;
    const redlock::request job = redlock::request(name).wait(3s).ended_by(&stop);
    const auto work = [&] {
        stop.cancel();
        std::error_code code;
        CHECK_FALSE(c.once(job, 1h, [] {}, code));
        CHECK(code == redlock::errc::cancelled);
        return false;
    };
    CHECK(c.once(job, 1h, work));
    CHECK(c.once(name, redlock::schedule(1h).resume(), [] {}));
}

TEST_CASE("the request of a job can outlive its canceller")
{
    const redlock::client c = patient();
    redlock::request job(fresh("job"));
    {
        const redlock::canceller gone;
        job.ended_by(&gone);
    }
    // This one may get the same address.
    const redlock::canceller unrelated;
    unrelated.cancel();

    std::error_code code;
    CHECK(c.once(job, 1h, [] { return false; }, code));
    CHECK(code == redlock::errc::run_failed);
}

TEST_CASE("a job with a TTL of its own is extended")
{
    const redlock::client c = patient();
    CHECK(c.once(redlock::request(fresh("job"), 3s), 1h, [](const redlock::lease &lease) { await_extension(lease); }));
}

TEST_CASE("a wrong interval gets the library's message")
{
    const redlock::client c = patient();
    for (const redlock::schedule when : std::initializer_list<redlock::schedule>{ 0s, -1h, 60ms, std::chrono::hours::max() }) {
        redlock::failure why;
        CHECK_FALSE(c.once(fresh("job"), when, [] {}, why));
        CHECK_MESSAGE((why.code() == redlock::errc::invalid && has(why.message(), "interval")), why.message());
    }
}

TEST_CASE("a job runs again after the clocks in memory have advanced")
{
    const redlock::client c("memory://per-process/once");
    CHECK(c.once("report", 24h, [] {}));
    CHECK_FALSE(c.once("report", 24h, [] {}));
    redlock::advance_memory(24h);
    CHECK(c.once("report", 24h, [] {}));
    CHECK_THROWS_AS(redlock::advance_memory(-1s), redlock::error);
}
