// What only the leaders of C++ have. The conformance scenarios test the rest.
#include "support.hpp"

using namespace test;

TEST_CASE("a stop ends lead without an exception, and is no refusal for the observer")
{
    record told;
    const redlock::client client = patient(told.options());
    const redlock::canceller stop;
    const std::string name = fresh("stop");
    client.lead(name, stop, [&](const redlock::leader_term &term) {
        CHECK_FALSE(term.wait_for(std::chrono::microseconds(1)));
        CHECK_FALSE(term.wait_for(milliseconds(-1)));
        CHECK_FALSE(term.why_stopped());
        stop.cancel();
        CHECK(term.wait_for(seconds::max()));
        CHECK(term.why_stopped().code() == redlock::errc::cancelled);
    });
    CHECK(told.take() == "acquired " + name + "; released " + name + "; ");
}

TEST_CASE("lead hides only the reason of its own term")
{
    const redlock::client client = patient();
    const redlock::canceller first, second;
    CHECK_NOTHROW(client.lead(fresh("own"), first, [&](const redlock::leader_term &term) {
        first.cancel();
        throw redlock::error(term.why_stopped());
    }));
    const auto locks_inside = [&](const redlock::leader_term &) {
        second.cancel();
        (void)client.lock(redlock::request(fresh("inner")).ended_by(&second));
    };
    CHECK_THROWS_AS(client.lead(fresh("outer"), second, locks_inside), redlock::error);
}

TEST_CASE("a job that goes on after a stop can notice a loss")
{
    const redlock::client client = patient();
    const redlock::canceller stop;
    const std::string name = fresh("late");
    client.lead(redlock::request(name).token("mine"), stop, [&](const redlock::leader_term &term) {
        stop.cancel();
        CHECK((term.stop_requested() && term.held()));
        client.unlock_token(name, "mine");
        CHECK_FALSE(term.held());
    });
}

TEST_CASE("lead refuses what cannot elect a leader")
{
    const redlock::client client = patient();
    const redlock::canceller stop;
    const auto work = [](const redlock::leader_term &) { FAIL("the work has run"); };
    const auto refuses = [&](const redlock::client &by, const redlock::request &what, const char *words) {
        redlock::failure why;
        by.lead(what, stop, work, why);
        CHECK_MESSAGE((why.code() == redlock::errc::invalid && has(why.message(), words)), std::string(why.message()));
        CHECK_THROWS_AS(by.lead(what, stop, work), redlock::error);
    };
    refuses(client, redlock::request("name").shared(), "a read lock");
    refuses(client, redlock::request("name").limit(2), "a semaphore");
    refuses(client, redlock::request("name", seconds(-1)), "invalid ttl");
    refuses(client, redlock::request(""), "invalid resource");
    refuses(redlock::client(), redlock::request("name"), "NULL");
}

#if defined(__cpp_lib_jthread)
TEST_CASE("the end of a jthread stops a standby and a leader")
{
    const redlock::client client = patient();
    const std::string name = fresh("jthread");
    std::atomic<int> terms{ 0 };
    const auto lead = [&](std::stop_token stop) {
        client.lead(name, stop, [&](const redlock::leader_term &term) {
            ++terms;
            term.wait();
            CHECK(client.inspect(name).is_held());
        });
    };
    {
        const std::jthread leader(lead);
        await([&] { return terms == 1; });
        const std::jthread standby(lead);
        await([&] { return static_cast<bool>(client.next_report()); });
    }
    CHECK(terms == 1);
    CHECK_FALSE(client.inspect(name).is_held());
}
#endif
