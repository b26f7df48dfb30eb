// Observes the locks of a client, as you would for metrics. An observer runs in the calling thread, so it learns of a loss
// when a call such as held() finds it, and at the latest when the lease is destroyed.
//
//     c++ -std=c++11 -pthread observer.cpp -o observer $(pkg-config --cflags --libs redlock)
//     REDIS_URL=redis://127.0.0.1:7001 ./observer
#include <redlock.hpp>

#include <chrono>
#include <iostream>
#include <string>

int main()
{
    try {
        redlock::observer observer;
        observer.lost = [](const std::string &name, const char * /* why */) { std::cout << name << " was lost\n"; };
        const auto client = redlock::client::from_environment(redlock::options().observed_by(observer));
        {
            const redlock::lease lease = client.lock("examples/observer");
            (void)client.force_unlock("examples/observer"); // stands for a server that loses the key
            (void)lease.wait_lost(std::chrono::seconds(30));
        }

        redlock::failure why;
        client.close(false, std::chrono::seconds(15), why);
        if (why)
            std::cerr << "warning: " << why.message() << "\n";
        return 0;
    } catch (const redlock::error &error) {
        std::cerr << error.what() << "\n";
        return 1;
    }
}
