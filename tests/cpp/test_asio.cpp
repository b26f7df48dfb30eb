// Tests redlock/cpp/asio.hpp: tools/servers run 3 -- test_asio.
#include "support.hpp"

#include <filesystem>

#include <asio.hpp>

#include "redlock/cpp/asio.hpp"

using namespace test;

namespace {

struct program {
    asio::io_context context;
    record seen;
    const redlock::client client = patient(seen.options());
    redlock::asio_loop locks{ context.get_executor(), client };
    const std::string name = fresh("asio");
    int inside = 0, done = 0;

    void spawn(asio::awaitable<void> work, asio::cancellation_slot slot = {})
    {
        asio::co_spawn(context, std::move(work), asio::bind_cancellation_slot(slot, [this](std::exception_ptr failed) {
            if (failed)
                std::rethrow_exception(failed);
            done++;
        }));
    }
    /// The context must run out of work by itself.
    void run()
    {
        context.run_for(seconds(60));
        CHECK(context.stopped());
    }

    asio::awaitable<void> work(milliseconds ttl, milliseconds time)
    {
        const redlock::lease lease = co_await locks.lock(redlock::request(name, ttl).auto_extend());
        CHECK(++inside == 1);
        asio::steady_timer timer(context, time);
        co_await timer.async_wait(asio::use_awaitable);
        co_await locks.extend(lease, seconds(60));
        CHECK(lease.remaining() > seconds(30));
        inside--;
        co_await locks.unlock(lease);
    }
    asio::awaitable<void> fail(redlock::request what, redlock::errc expected)
    {
        std::error_code code;
        try {
            co_await locks.lock(what);
        } catch (const redlock::error &failed) {
            code = failed.code();
        }
        CHECK(code == expected);
    }
    asio::awaitable<void> lose()
    {
        const redlock::lease lease = co_await locks.lock(redlock::request(name, seconds(600)));
        patient().unlock_token(name, lease.token());
        const bool is_lost = co_await locks.lost(lease);
        CHECK(is_lost);
    }
};

} // namespace

TEST_CASE_FIXTURE(program, "coroutines take turns")
{
    for (int i = 0; i < 20; i++)
        spawn(work(seconds(30), milliseconds(2)));
    run();
    CHECK(done == 20);
}

TEST_CASE_FIXTURE(program, "one loop serves more requests than a client can have loops")
{
    for (int i = 0; i < 150; i++)
        spawn(work(seconds(30), milliseconds(0)));
    run();
    CHECK(done == 150);
}

TEST_CASE_FIXTURE(program, "a lock extends itself between operations")
{
    spawn(work(milliseconds(3000), milliseconds(3500)));
    run();
    CHECK(seen.take() == "acquired " + name + "; released " + name + "; ");
}

TEST_CASE_FIXTURE(program, "failures are thrown")
{
    const redlock::lease other = patient().lock(name, seconds(60));
    spawn(fail(redlock::request(name, seconds(5)).wait(milliseconds(50)), redlock::errc::not_acquired));
    spawn(fail(redlock::request("", seconds(5)), redlock::errc::invalid));
    run();
    CHECK(done == 2);
}

TEST_CASE_FIXTURE(program, "the context sleeps while a coroutine waits for a lock")
{
    const redlock::lease other = patient().lock(name, seconds(600));
    spawn(fail(redlock::request(name, seconds(5)).wait(seconds(1)), redlock::errc::not_acquired));
    const std::size_t handlers = context.run_for(seconds(60));
    CHECK(done == 1);
    CHECK(handlers < 300);
}

TEST_CASE_FIXTURE(program, "a loss ends the wait for it")
{
    spawn(lose());
    run();
    CHECK(seen.take() == "acquired " + name + "; lost " + name + "; ");
}

TEST_CASE_FIXTURE(program, "a wait for a loss ends although the close came before it")
{
    const auto watch_after_close = [&]() -> asio::awaitable<void> {
        const redlock::lease lease = co_await locks.lock(redlock::request(name, seconds(600)));
        // The operation that the close ends also fetches the event about the lease.
        asio::post(context, [&] { client.close(false, seconds(10)); });
        co_await fail(redlock::request(name), redlock::errc::closed);

        const bool is_lost = co_await locks.lost(lease);
        CHECK(is_lost);
    };

    spawn(watch_after_close());
    run();
    CHECK(done == 1);
}

TEST_CASE("a release that outlives its loop reports that its lease had expired")
{
    asio::io_context context;
    const redlock::client client = patient();
    const redlock::lease lease = client.lock(fresh("late"), seconds(1));
    await([&] { return !lease.held(); });

    std::exception_ptr thrown;
    {
        redlock::asio_loop locks(context.get_executor(), client);
        asio::co_spawn(context, locks.unlock(lease), [&](std::exception_ptr failed) { thrown = std::move(failed); });
        REQUIRE(context.run_one() == 1);
    }
    context.run_for(seconds(60));
    REQUIRE(thrown);
    CHECK_THROWS_WITH(std::rethrow_exception(thrown), doctest::Contains("lock lost"));
}

TEST_CASE_FIXTURE(program, "a cancellation ends a wait")
{
    const redlock::lease other = patient().lock(name, seconds(600));
    asio::cancellation_signal stop;
    spawn(fail(redlock::request(name, seconds(600)), redlock::errc::cancelled), stop.slot());
    context.run_for(milliseconds(100));
    stop.emit(asio::cancellation_type::terminal);
    run();
    CHECK(done == 1);
    other.unlock();
    CHECK(client.try_lock(name, seconds(5), seconds(10)));
}

TEST_CASE_FIXTURE(program, "a failed release is repeated although the context has run out of work")
{
    const auto set_min_replicas = [](const std::string &count) {
        for (const std::string &node : nodes())
            ask(node, "CONFIG SET min-replicas-to-write " + count);
    };
    const auto release_in_vain = [&]() -> asio::awaitable<void> {
        const redlock::lease lease = co_await locks.lock(redlock::request(name, seconds(600)));
        set_min_replicas("1");
        std::error_code code;
        try {
            co_await locks.unlock(lease);
        } catch (const redlock::error &failed) {
            code = failed.code();
        }
        CHECK(code == redlock::errc::no_quorum);
    };

    spawn(release_in_vain());
    run();
    set_min_replicas("0");
    CHECK(patient().try_lock(name, seconds(5), seconds(30)));
}

TEST_CASE("a loop closes its descriptor when it ends")
{
    asio::io_context context;
    const redlock::client client = patient();
    const auto count_open = [] {
        return std::distance(std::filesystem::directory_iterator("/proc/self/fd"), std::filesystem::directory_iterator());
    };
    const auto begin_and_end = [&] { const redlock::asio_loop locks(context.get_executor(), client); };

    // The first loop also makes the context and the client open descriptors of their own.
    begin_and_end();
    const auto before = count_open();
    for (int i = 0; i < 20; i++)
        begin_and_end();
    await([&] { return count_open() < before + 10; });
}

TEST_CASE("a lock that its coroutine never gets is released")
{
    asio::io_context context;
    const redlock::client client = patient();
    const std::string name = fresh("unseen");
    {
        redlock::asio_loop locks(context.get_executor(), client);
        asio::co_spawn(context, locks.lock(redlock::request(name, seconds(600)).auto_extend()), asio::detached);
        // This call reads the replies, too.
        while (!client.inspect(name).is_held())
            REQUIRE(context.run_one() == 1);
    }
    CHECK(patient().try_lock(name, seconds(5), seconds(10)));
}

TEST_CASE_FIXTURE(program, "the loop may end before the coroutines of a stopped context")
{
    const redlock::lease other = patient().lock(name, seconds(60));
    spawn(work(seconds(30), milliseconds(0)));
    context.run_for(milliseconds(100));
    CHECK(done == 0);
}
