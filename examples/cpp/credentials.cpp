// Logs in with a password that expires, such as a token of AWS IAM or Microsoft Entra ID.
//
//     c++ -std=c++11 -pthread credentials.cpp -o credentials $(pkg-config --cflags --libs redlock)
//     REDIS_URL=redis://127.0.0.1:7001 ./credentials
#include <redlock.hpp>

#include <chrono>
#include <iostream>
#include <string>

namespace {

// Ask your identity service here, with a timeout, because the client's destructor waits for a call that is in progress.
// This runs in a thread of the client. To report a failure, throw, or set the field `error` of the result.
redlock::credentials fetch_login()
{
    return { "app", "token", std::chrono::system_clock::now() + std::chrono::minutes(15) };
}

} // namespace

int main()
{
    try {
        const auto client = redlock::client::from_environment(redlock::options().credentials_from(fetch_login));
        client.wait_ready(std::chrono::seconds(30));
        {
            const redlock::lease lease = client.lock("orders/42");
            std::cout << "order 42 shipped\n";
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
