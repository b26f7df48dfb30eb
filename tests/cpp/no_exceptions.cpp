// A complete program without exceptions and run-time type information. It calls every function that is declared in this
// mode once.
#include "redlock.hpp"

#include <cstdio>
#include <cstdlib>

#if REDLOCK_HPP_EXCEPTIONS
#error "compile this with -fno-exceptions"
#endif

namespace {

int failures = 0;

void expect(bool holds, const char *what)
{
    if (!holds) {
        std::printf("FAILED: %s\n", what);
        failures++;
    }
}

} // namespace

int main(int argc, char **argv)
{
    const std::chrono::seconds ttl(30);
    const std::string name = "cpp/no-exceptions/" + std::to_string(std::rand()) + std::to_string(redlock::milliseconds(argc).count()) +
                             argv[0];
    redlock::failure why;
    const redlock::client nodes(argv + 1, static_cast<std::size_t>(argc - 1), redlock::options(), why);
    expect(nodes && !why, "a client");
    nodes.wait_ready(ttl, why);
    expect(!why, "the nodes are ready");
    std::error_code code;
    nodes.wait_ready(ttl, code);
    expect(!code, "and with a code");

    {
        const redlock::lease lease = nodes.lock(name, ttl, redlock::milliseconds(0), code);
        expect(lease.held() && !code, "a lock");
        (void)nodes.lock(name, ttl, redlock::milliseconds(0), why);
        expect(why.code() == redlock::errc::not_acquired, why.message());
        expect(!nodes.try_lock(redlock::request(name), code) && code == redlock::errc::not_acquired, "one attempt");
        lease.extend(2 * ttl, code);
        expect(!code && lease.remaining() > ttl, "an extension");
        expect(nodes.inspect(name, why).is_held(), "an inspection");
        expect(nodes.inspect(name, code).is_held() && !code, "an inspection with a code");
        nodes.extend_token(name, lease.token(), 2 * ttl, code);
        expect(!code, "an extension by token");
        nodes.unlock_token(name, "of nobody", code);
        expect(code == redlock::errc::lost, "a release by a wrong token");
        lease.unlock(why);
        expect(!why, "a release");
    }
    redlock::mutex mutex(nodes, name, ttl);
    {
        const std::unique_lock<redlock::mutex> guard(mutex, std::try_to_lock);
        expect(guard.owns_lock() && mutex.held(), "std::unique_lock tries a mutex");
        redlock::recursive_mutex other(nodes, name, ttl);
        expect(!other.try_lock_for(redlock::milliseconds(20)), "a mutex excludes");
    }
    {
        const redlock::lease both = nodes.lock({ name + "a", name + "b" }, ttl, redlock::milliseconds(0), code);
        expect(both.held() && !code, "two locks");
        expect(!nodes.lock({ name + "c", name + "b" }, ttl, redlock::milliseconds(0), why) && why, "one of them again");
    }
    redlock::shared_mutex shared(nodes, name + "/shared", ttl);
    shared.lock_shared(code);
    expect(!code && shared.try_lock_shared() && !shared.try_lock(), "readers share");
    shared.unlock_shared();
    shared.unlock_shared(code);
    expect(!code && shared.try_lock_for(ttl, code), "and a writer follows");
    shared.unlock();
    redlock::semaphore places(nodes, name + "/places", ttl, 2);
    places.acquire(code);
    expect(!code && places.try_acquire() && !places.try_acquire(), "two places");
    places.release();
    places.release(code);
    expect(!code, "and their release");
    mutex.lock(code);
    expect(!code, "a mutex is locked with a code");
    mutex.unlock(code);
    expect(!code, "and unlocked");
    const redlock::canceller stop;
    nodes.lead(name, stop, [](const redlock::leader_term &term) { expect(!term.stop_requested(), "a term"); }, why);
    expect(!why, "a leader that returns by itself");
    nodes.lead(name, stop, [&](const redlock::leader_term &) { stop.cancel(); }, code);
    expect(code == redlock::errc::cancelled, "a leader that is stopped");
    nodes.close(true, ttl, code);
    (void)nodes.lock(name, ttl, redlock::milliseconds(0), code);
    expect(code == redlock::errc::closed, "a closed client");
    return failures == 0 ? 0 : 1;
}
