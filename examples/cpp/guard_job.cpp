// A job that several machines start at the same time, but only one of them runs. The others exit.
//
//     c++ -std=c++11 -pthread guard_job.cpp -o guard_job $(pkg-config --cflags --libs redlock)
//     ./guard_job redis://127.0.0.1:7001 redis://127.0.0.1:7002 redis://127.0.0.1:7003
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
        const redlock::client client(std::vector<std::string>(argv + 1, argv + argc));
        // The lock is extended for as long as the job takes. If this machine crashes, it ends after 10 s.
        redlock::mutex mutex(client, "examples/guard_job");

        const std::unique_lock<redlock::mutex> guard(mutex, std::try_to_lock);
        if (!guard) {
            std::cout << "runs elsewhere\n";
            return 0;
        }
        std::cout << "locked" << std::endl;
        write_report();
        std::cout << "done\n";
        return 0;
    } catch (const redlock::error &e) {
        std::cerr << e.what() << "\n";
        return 1;
    }
}
