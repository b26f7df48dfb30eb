// A job that exits if another run of it is still at work. A scheduled job needs client::once() instead, because a machine
// with a late clock would find the lock free again: see docs/cpp.md.
//
//     c++ -std=c++11 -pthread guard_job.cpp -o guard_job $(pkg-config --cflags --libs redlock)
//     REDIS_URL=redis://127.0.0.1:7001 ./guard_job     (or pass the URLs as arguments)
//
// Start it twice at the same time: one process prints "done", the other "runs elsewhere".
#include <redlock.hpp>

#include <iostream>
#include <thread>

namespace {

void write_report()
{
    std::this_thread::sleep_for(std::chrono::seconds(2));
}

} // namespace

int main(int argc, char **argv)
{
    try {
        const std::vector<std::string> urls(argv + 1, argv + argc);
        const redlock::client client = urls.empty() ? redlock::client::from_environment() : redlock::client(urls);
        // The lock is extended for as long as the job takes. If this machine crashes, it ends after 10 s.
        redlock::mutex mutex(client, "examples/guard_job");

        std::unique_lock<redlock::mutex> guard(mutex, std::try_to_lock);
        if (!guard) {
            std::cout << "runs elsewhere\n";
            return 0;
        }
        std::cout << "locked" << std::endl;
        write_report();
        if (!mutex.held())
            throw redlock::error(mutex.current().why_lost());
        guard.unlock();
        std::cout << "done\n";

        redlock::failure why;
        client.close(false, std::chrono::seconds(15), why); // repeats a release that was not confirmed
        if (why)
            std::cerr << "warning: " << why.message() << "\n";
        return 0;
    } catch (const redlock::error &e) {
        std::cerr << e.what() << "\n";
        return 1;
    }
}
