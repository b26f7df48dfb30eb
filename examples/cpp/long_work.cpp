// Long work with a short ttl: the lock is extended, and the work stops as soon as the lock is lost. Every write
// carries a fencing token, which grows from holder to holder, so that the storage can reject late writes. If a
// write depends on a read, store the token before that read.
//
//     c++ -std=c++11 -pthread long_work.cpp -o long_work $(pkg-config --cflags --libs redlock)
//     REDIS_URL=redis://127.0.0.1:7001 ./long_work     (or pass the URLs as arguments)
//
// Run `redis-cli DEL examples/long_work` on all servers in the meantime: the work stops immediately, with exit code 3.
#include <redlock.hpp>

#include <atomic>
#include <iostream>
#include <thread>

namespace {

constexpr int steps = 400;

void write_batch(int /* number */, std::uint64_t /* fence */)
{
    std::this_thread::sleep_for(std::chrono::milliseconds(10));
}

} // namespace

int main(int argc, char **argv)
{
    try {
        const std::vector<std::string> urls(argv + 1, argv + argc);
        const redlock::client client = urls.empty() ? redlock::client::from_environment() : redlock::client(urls);
        redlock::request what("examples/long_work", std::chrono::seconds(3));
        // The lock is extended for up to a minute. Work that takes longer must be hanging, and should not keep it for ever.
        what.fence().max_hold(std::chrono::minutes(1));
        const redlock::lease lease = client.lock(what);
        std::cout << "locked, with fence " << lease.fence() << std::endl;

        // This thread notices the loss immediately. Without it, lease.held() before each step would notice it with the next
        // extension, at the latest after a third of the ttl.
        std::atomic<bool> is_over{ false };
        std::thread watcher([&] {
            std::error_code code;
            (void)lease.wait_lost(redlock::no_limit, code);
            is_over = true;
        });
        int done = 0;
        while (done < steps && !is_over)
            write_batch(done++, lease.fence());

        std::error_code code;
        lease.unlock(code); // ends the watcher's wait, whatever the result
        watcher.join();
        const bool is_lost = code == redlock::errc::lost || code == redlock::errc::closed;
        std::cout << (is_lost ? "stopped: " + code.message() : "done") << " after " << done << " steps\n";

        redlock::failure why;
        client.close(false, std::chrono::seconds(15), why); // repeats a release that was not confirmed
        if (why)
            std::cerr << "warning: " << why.message() << "\n";
        return is_lost ? 3 : 0;
    } catch (const redlock::error &e) {
        std::cerr << e.what() << "\n";
        return 1;
    }
}
