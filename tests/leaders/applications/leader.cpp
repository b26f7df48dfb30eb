#include <chrono>
#include <csignal>
#include <iostream>
#include <stdexcept>
#include <thread>

#include <unistd.h>

#include <redlock.hpp>

using namespace std::chrono_literals;

static redlock::canceller stop;

static void schedule_next_job()
{
    std::cout << "begins " << getpid() << std::endl;
    while (access("busy", F_OK) == 0)
        std::this_thread::sleep_for(50ms);
    std::cout << "ends " << getpid() << std::endl;
    if (access("outage", F_OK) == 0)
        throw std::runtime_error("no database");
}

int main()
{
    std::signal(SIGTERM, [](int) { stop.cancel(); });
    redlock::client client = redlock::client::from_environment();
    // The recipe goes here.
    client.close(true, 15s);
}
