// Three coroutines lock the same resource in turn, in one thread, with C++20 and a minimal event loop. Any event loop
// that can watch a descriptor works.
//
//     c++ -std=c++20 -pthread coroutines.cpp -o coroutines $(pkg-config --cflags --libs redlock)
//     REDIS_URL=redis://127.0.0.1:7001 ./coroutines     (or pass the URLs as arguments)
#include <redlock.hpp>

#include <poll.h>

#include <exception>
#include <iostream>

using namespace std::chrono_literals;

namespace {

/// A coroutine that starts immediately and frees itself when it ends.
struct task {
    struct promise_type {
        task get_return_object() noexcept { return {}; }
        std::suspend_never initial_suspend() noexcept { return {}; }
        std::suspend_never final_suspend() noexcept { return {}; }
        void return_void() noexcept {}
        void unhandled_exception() { std::terminate(); }
    };
};

task ship(redlock::event_loop &loop, int number, int &running, int &status)
{
    try {
        const redlock::lease lease = co_await loop.lock(redlock::request("examples/coroutines", 10s).wait(5s));
        std::cout << "order " << number << ": shipped\n";
        std::error_code code;
        co_await loop.unlock(lease, code);
        if (code)
            std::cerr << "order " << number << ": " << code.message() << "\n";
        if (code == redlock::errc::lost || code == redlock::errc::closed) // an unconfirmed release is only a warning
            status = 1;
    } catch (const redlock::error &e) {
        std::cerr << "order " << number << ": " << e.what() << "\n";
        status = 1;
    }
    running--;
}

} // namespace

int main(int argc, char **argv)
{
    try {
        const std::vector<std::string> urls(argv + 1, argv + argc);
        const redlock::client client = urls.empty() ? redlock::client::from_environment() : redlock::client(urls);
        redlock::event_loop loop(client);
        int running = 3, status = 0;
        for (int number = 1; number <= 3; number++)
            ship(loop, number, running, status);
        while (running > 0) {
            pollfd ready = { loop.fd(), POLLIN, 0 };
            poll(&ready, 1, -1);
            if (const std::error_code code = loop.dispatch()) {
                std::cerr << code.message() << "\n";
                return 1;
            }
        }
        return status;
    } catch (const redlock::error &e) {
        std::cerr << e.what() << "\n";
        return 1;
    }
}
