// Runs a job again and again, in one process at a time. Start it twice, and end the leader with SIGTERM or Ctrl-C: it
// finishes its job under the lock, and the other process takes over at once.
//
//     c++ -std=c++11 -pthread leader.cpp -o leader $(pkg-config --cflags --libs redlock)
//     REDIS_URL=redis://127.0.0.1:7001 ./leader     (or pass the URLs as arguments)
#include <redlock.hpp>

#include <csignal>
#include <iostream>
#include <thread>

namespace {

// Never destroyed, because a second signal may arrive during the exit.
const redlock::canceller &stop = *new redlock::canceller;

void on_signal(int) { stop.cancel(); }

void run_jobs(const redlock::leader_term &term)
{
    do {
        std::cout << "job started" << std::endl;
        std::this_thread::sleep_for(std::chrono::seconds(1));
        std::cout << "job done" << std::endl;
    } while (!term.wait_for(std::chrono::seconds(1)));
    std::cerr << "no longer leading: " << term.why_stopped().message() << "\n";
}

void lead(const redlock::client &client)
{
    while (!stop.is_cancelled()) {
        try {
            return client.lead("examples/leader", stop, run_jobs);
        } catch (const std::exception &error) { // a failed job, or a refused login
            std::cerr << "not leading: " << error.what() << "\n";
            std::this_thread::sleep_for(std::chrono::seconds(1));
        }
    }
}

} // namespace

int main(int argc, char **argv)
{
    std::signal(SIGINT, on_signal);
    std::signal(SIGTERM, on_signal);
    try {
        const std::vector<std::string> urls(argv + 1, argv + argc);
        const redlock::client client = urls.empty() ? redlock::client::from_environment() : redlock::client(urls);
        std::thread leader([&] { lead(client); });
        // A server would serve its requests here.
        leader.join();

        redlock::failure why;
        client.close(false, std::chrono::seconds(15), why); // repeats a release that was not confirmed
        if (why)
            std::cerr << "warning: " << why.message() << "\n";
        return 0;
    } catch (const redlock::error &error) {
        std::cerr << error.what() << "\n";
        return 1;
    }
}
