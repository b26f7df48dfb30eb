// Waits two seconds for a lock, as in a web request. If that fails, prints how much longer the lock is held.
//
//     c++ -std=c++14 -pthread wait_with_deadline.cpp -o wait_with_deadline $(pkg-config --cflags --libs redlock)
//     REDIS_URL=redis://127.0.0.1:7001 ./wait_with_deadline     (or pass the URLs as arguments)
#include <redlock.hpp>

#include <iostream>

using namespace std::chrono_literals;

int main(int argc, char **argv)
{
    try {
        const std::vector<std::string> urls(argv + 1, argv + argc);
        const redlock::client client = urls.empty() ? redlock::client::from_environment() : redlock::client(urls);
        redlock::request what("examples/wait_with_deadline", 10s);
        what.wait(2s).report_remaining();

        redlock::failure why;
        const redlock::lease lease = client.lock(what, why);
        if (lease) {
            std::cout << "locked for " << lease.remaining().count() << " ms\n";
            return 0; // the end of the block releases the lock
        }
        // Another client still holds the lock, or too few nodes answered.
        std::cout << why.message() << "\n";
        return why.code() == redlock::errc::not_acquired ? 75 : 1;
    } catch (const redlock::error &e) {
        std::cerr << e.what() << "\n"; // for example a malformed URL
        return 1;
    }
}
