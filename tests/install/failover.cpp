// The first program of the manual, as tests/conformance/failover expects it.
#include <iostream>
#include <redlock.hpp>

int main()
{
    const redlock::client client = redlock::client::from_environment();
    redlock::mutex mutex(client, "orders/42");
    const std::lock_guard<redlock::mutex> guard(mutex);
    std::cout << "locked" << std::endl;
    std::cin.get();
    return mutex.held() ? 0 : 1;
}
