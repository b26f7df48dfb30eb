// Tests leases that outlive their client, and what an observer is told: tools/servers run 3 -- test_lifetimes.
#include "support.hpp"

#include <signal.h>
#include <sys/wait.h>

#include <algorithm>
#include <thread>

using namespace test;

TEST_CASE("a lease that is declared before its client is released")
{
    const std::string name = fresh("members");
    {
        struct {
            redlock::lease lease;
            redlock::client client;
        } job;
        job.client = patient();
        job.lease = job.client.lock({ name, name + "/2" }, seconds(600));
    }
    CHECK(patient().try_lock({ name, name + "/2" }, seconds(5), seconds(10)));
}

TEST_CASE("a permit outlives held() although another thread releases it meanwhile")
{
    // held() tells the observer of the loss, and then goes on to read the lease.
    redlock::semaphore *permits = nullptr;
    std::error_code released;
    redlock::observer told;
    told.lost = [&](const std::string &name, const char *) {
        std::thread([&] { permits->release(released); }).join();
        CHECK(has(name, "permit"));
    };
    const redlock::client c = patient(redlock::options().observed_by(told));
    redlock::semaphore own(c, redlock::request(fresh("permit"), seconds(1)).limit(2).auto_extend(false));
    permits = &own;

    own.acquire();
    await([&] { return !own.held() && released; });
    CHECK(released == redlock::errc::lost);
}

TEST_CASE("the end of a client frees no lock beneath its holder")
{
    const std::string name = fresh("working");
    const redlock::lease lease = patient().lock(name, seconds(600));
    const redlock::client other = patient();
    CHECK_FALSE(other.try_lock(name, seconds(5), milliseconds(300)));
    CHECK(lease.held());
    std::error_code code;
    CHECK_FALSE(lease.wait_lost(seconds(10), code));
    CHECK(code == redlock::errc::closed);
    lease.unlock();
    CHECK(other.try_lock(name, seconds(5), seconds(10)));
}

TEST_CASE("without its client a lease extends itself no more")
{
    const std::string name = fresh("orphan");
    redlock::client c = patient();
    const redlock::lease lease = c.lock(redlock::request(name, seconds(1)).auto_extend());
    for (int i = 0; i < 20; i++)
        c.lock(fresh("passing"), seconds(30)).unlock();
    c = patient();
    CHECK(c.try_lock(name, seconds(5), seconds(10)));
    CHECK_FALSE(lease.held());
}

TEST_CASE("the end of a client ends a wait for the loss")
{
    redlock::client c = patient();
    const redlock::lease lease = c.lock(fresh("watched"), seconds(60));
    std::error_code code;
    std::thread watcher([&] { lease.wait_lost(seconds(30), code); });
    std::this_thread::sleep_for(milliseconds(100));
    c = redlock::client();
    watcher.join();
    CHECK(code == redlock::errc::closed);
}

TEST_CASE("a held lease says why it is not extended")
{
    const char *const pids = std::getenv("REDLOCK_TEST_PIDS");
    REQUIRE(pids != nullptr);
    const redlock::client c(nodes().front(), redlock::options().node_timeout(milliseconds(300)));
    const redlock::lease lease = c.lock(redlock::request(fresh("stopped"), seconds(4)).auto_extend());
    CHECK_FALSE(lease.why_not_extended());
    kill(std::stoi(pids), SIGSTOP);
    redlock::failure why;
    while (lease.held() && !(why = lease.why_not_extended()))
        std::this_thread::sleep_for(milliseconds(20));
    kill(std::stoi(pids), SIGCONT);
    CHECK(std::string(why.message()).find("node 1") != std::string::npos);
}

template <class Work>
static void check_turn_is_kept(const std::string &name, Work lock_and_call)
{
    static std::atomic<int> signals{ 0 };
    signal(SIGUSR1, [](int) { ++signals; });
    const redlock::client c = patient(), later = patient(), holding = patient();
    // An inspection waits for all connections. A waiter that lacks one may join a queue on another node.
    for (const redlock::client *each : { &c, &later, &holding })
        (void)each->inspect(name);
    const redlock::lease holder = holding.lock(name, seconds(60));
    std::atomic<bool> has_had_turn{ false };
    std::thread first([&] { lock_and_call(c, [&] { has_had_turn = true; }); });
    await([&] { return static_cast<bool>(c.next_report()); });
    std::thread second([&] {
        const redlock::lease lease = later.lock(name, seconds(60), seconds(30));
        CHECK(has_had_turn.load());
    });
    await([&] { return static_cast<bool>(later.next_report()); });
    for (signals = 0; signals < 5; std::this_thread::sleep_for(milliseconds(20)))
        pthread_kill(first.native_handle(), SIGUSR1);
    holder.unlock();
    first.join();
    second.join();
}

TEST_CASE("a signal does not cost a guard its turn")
{
    const std::string name = fresh("signalled");
    check_turn_is_kept(name, [&](const redlock::client &c, const std::function<void()> &work) {
        redlock::mutex mutex(c, name);
        const std::lock_guard<redlock::mutex> guard(mutex);
        work();
    });
    check_turn_is_kept(name, [&](const redlock::client &c, const std::function<void()> &work) {
        redlock::shared_mutex mutex(c, name);
        mutex.lock_shared();
        work();
        mutex.unlock_shared();
    });
}

/// Waits under a guard until SIGTERM calls exit(). An exit handler stops the process, and the client and mutex are destroyed after it.
static void stand_by(const std::string &name)
{
    alarm(60);
    std::atexit([] { _exit(0); });
    static const redlock::client c = patient();
    static redlock::mutex mutex(c, redlock::request(name, seconds(600)).auto_extend());
    std::atexit([] {
        raise(SIGSTOP);
        std::this_thread::sleep_for(milliseconds(500));
    });
    signal(SIGTERM, [](int) { std::exit(0); });
    const std::lock_guard<redlock::mutex> guard(mutex);
    _exit(1);
}

TEST_CASE("a guard takes no lock while its process exits")
{
    const std::string name = fresh("standby");
    for (const std::string &node : nodes())
        ask(node, "SET " + name + " leader");
    const pid_t child = fork();
    if (child == 0)
        stand_by(name);
    const std::vector<std::string> all = nodes();
    const auto has_queue = [&](const std::string &node) { return has(ask(node, "EXISTS " + name + ":redlock-queue"), ":1"); };
    await([&] { return std::any_of(all.begin(), all.end(), has_queue); });
    std::this_thread::sleep_for(milliseconds(300));
    kill(child, SIGTERM);
    int status = -1;
    REQUIRE((waitpid(child, &status, WUNTRACED) == child && WIFSTOPPED(status)));
    for (const std::string &node : nodes())
        ask(node, "DEL " + name);
    kill(child, SIGCONT);
    CHECK((waitpid(child, &status, 0) == child && status == 0));
    for (const std::string &node : nodes())
        CHECK(has(ask(node, "EXISTS " + name), ":0"));
}

TEST_CASE("objects that were passed to C stay in use")
{
    redlock::client c = patient();
    redlock::lease first = c.lock(fresh("passed"), seconds(30));
    const redlock::client second(c.release());
    CHECK_FALSE(c);
    c = redlock::client();
    first.extend(seconds(40));
    const redlock::lease again(first.release());
    CHECK_FALSE(first);
    again.unlock();
}

TEST_CASE("an observer hears once of the beginning and the end of every kind of lock")
{
    record seen;
    const redlock::client c = patient(seen.options());
    const std::string name = fresh("observed");
    const std::string both = "acquired " + name + "; released " + name + "; ";
    c.lock(name, seconds(30)).unlock();
    CHECK(seen.take() == both);
    {
        const redlock::lease lease = c.lock(name, seconds(30));
        CHECK_FALSE(c.try_lock(name, seconds(30)));
    }
    CHECK(seen.take() == "acquired " + name + "; not_acquired " + name + "; released " + name + "; ");
    redlock::recursive_mutex mutex(c, name, seconds(30));
    {
        const std::lock_guard<redlock::recursive_mutex> outer(mutex), inner(mutex);
    }
    CHECK(seen.take() == both);
    redlock::semaphore places(c, name, seconds(30), 2);
    places.acquire();
    places.release();
    CHECK(seen.take() == both);
    const std::string several = name + "/b, " + name + "/a";
    c.lock({ name + "/b", name + "/a" }, seconds(5)).abandon();
    CHECK(seen.take() == "acquired " + several + "; released " + several + "; ");
}

TEST_CASE("an observer gets the times")
{
    record seen;
    const redlock::client c = patient(seen.options());
    const std::string name = fresh("times");
    c.lock(name, seconds(2)).abandon();
    const redlock::lease lease = c.lock(name, seconds(30));
    std::this_thread::sleep_for(milliseconds(50));
    lease.unlock();
    CHECK((seen.waited > 0.2 && seen.waited < 30));
    CHECK((seen.held >= 0.05 && seen.held < 30));
}

TEST_CASE("an observer hears once of a loss and its reason")
{
    record seen;
    const redlock::client c = patient(seen.options());
    const std::string name = fresh("loss");
    redlock::lease lease = c.lock(name, seconds(1));
    std::error_code code;
    SUBCASE("from a wait") { CHECK(lease.wait_lost(seconds(30))); }
    SUBCASE("from the release")
    {
        patient().unlock_token(name, lease.token(), code);
        lease.unlock(code);
    }
    SUBCASE("from the release after a close")
    {
        c.close(false, seconds(5));
        std::this_thread::sleep_for(seconds(1));
        lease.unlock(code);
    }
    SUBCASE("from the destructor")
    {
        std::this_thread::sleep_for(seconds(1));
        lease.reset();
    }
    CHECK(seen.take() == "acquired " + name + "; lost " + name + "; ");
    CHECK(seen.why.find(name) != std::string::npos);
    lease.reset();
    CHECK(seen.take().empty());
}

TEST_CASE("an observer hears once of every kind of call that does not get its lock")
{
    record seen;
    const redlock::client c = patient(seen.options()), other = patient(redlock::options().label("web-3:812"));
    const std::string name = fresh("refusal"), refused = "not_acquired " + name + "; ";
    redlock::lease holder = other.lock(name);
    redlock::failure why;
    CHECK_FALSE(c.lock(name, seconds(5), milliseconds(100), why));
    CHECK((seen.take() == refused && seen.waited >= 0.1 && has(seen.why, "web-3:812")));
    CHECK_FALSE(c.try_lock(name, seconds(5)));
    CHECK(seen.take() == refused);
    CHECK_FALSE(redlock::shared_mutex(c, name).try_lock_shared());
    CHECK(seen.take() == refused);
    const redlock::canceller ender;
    ender.cancel();
    CHECK_FALSE(c.lock(redlock::request(name).ended_by(&ender), why));
    CHECK(seen.take() == refused);

    // A thread that shares a mutex with the holder never reaches the nodes.
    holder.unlock();
    redlock::mutex mutex(c, name);
    const std::lock_guard<redlock::mutex> hold(mutex);
    std::thread([&] { CHECK_FALSE(mutex.try_lock()); }).join();
    CHECK(seen.take() == "acquired " + name + "; " + refused);
}

TEST_CASE("the default TTL of a client applies to every form without a TTL, and keeps auto-extension")
{
    const redlock::client c = patient(redlock::options().default_ttl(seconds(60)));
    const auto has_default = [](const redlock::lease &lease) { return lease.remaining() > seconds(30) && lease.remaining() < seconds(60); };
    CHECK(has_default(c.lock(fresh("plain"))));
    const std::string a = fresh("a"), b = fresh("b");
    redlock::mutex both(c, { a, b });
    const std::lock_guard<redlock::mutex> hold(both);
    CHECK(has_default(both.current()));
    redlock::shared_mutex catalog(c, fresh("catalog"));
    catalog.lock_shared();
    CHECK(has_default(catalog.current()));
    CHECK(c.lock(fresh("own"), redlock::default_ttl).remaining() < redlock::default_ttl);

    const redlock::client brief = patient(redlock::options().default_ttl(seconds(3)).max_ttl(seconds(3)));
    brief.check(redlock::request("within max_ttl"));
    await_extension(brief.lock(fresh("extended")));
    CHECK_THROWS_WITH(patient(redlock::options().default_ttl(seconds(0))), "invalid default_ttl");
}

TEST_CASE("a short block costs one request to lock and one to release")
{
    const redlock::client c(nodes()[0], redlock::options().node_timeout(seconds(2)).connect_timeout(seconds(5)));
    std::uint64_t cost = 0;
    // Every 5 ms, a release also asks for waiters. A busy machine may take that long for many blocks, or so long that their keys are watched.
    for (int block = 0; block < 2000 && cost != 2; block++) {
        const std::uint64_t before = redlock_stats_node_requests(c.counters().get(), 0);
        {
            redlock::mutex mutex(c, fresh("cost"));
            const std::lock_guard<redlock::mutex> hold(mutex);
            std::this_thread::yield();
        }
        cost = redlock_stats_node_requests(c.counters().get(), 0) - before;
    }
    CHECK(cost == 2);
}
