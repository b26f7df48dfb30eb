// redlock.hpp - redlock.h for C++11 and later. Header only; link libredlock.
//
//     const redlock::client client = redlock::client::from_environment();
//     redlock::mutex mutex(client, "orders/42");                // auto-extended while it is locked
//     {
//         const std::lock_guard<redlock::mutex> guard(mutex);   // throws redlock::error
//         ship_order(42);                                       // check mutex.held() in long work
//     }
//
// Or with a separate lease and a deadline:
//
//     if (const redlock::lease lease = client.try_lock(redlock::request("orders/42").wait(500ms)))
//         ship_order(42);                                       // released at the end of the block
//
// redlock.h describes what a lock guarantees and what the status codes mean.
//
// Every operation that can fail has three overloads. The first throws redlock::error, the second takes a
// std::error_code, and the third takes a redlock::failure, which contains the outcome on each node. The latter two are
// noexcept, except where they copy a std::vector or a URL, or run your function. With -fno-exceptions only these two are
// declared. RTTI is not needed.
// Options and requests are values; all other objects are move-only. They may be destroyed in any order, unless a comment
// says otherwise. Destructors never throw, and never wait for a server.
//
// With C++17, resources may be std::string_view. With C++20, a std::stop_token can end waits, and redlock::event_loop
// provides awaitables for coroutines. With C++23, client::lock_expected() returns std::expected. For Asio, include
// redlock/cpp/asio.hpp. On Windows, there is no event_loop and no support for Asio.

#ifndef REDLOCK_HPP
#define REDLOCK_HPP

// <windows.h> defines these as macros.
#pragma push_macro("min")
#pragma push_macro("max")
#undef min
#undef max

#include "redlock/cpp/client.hpp"
#include "redlock/cpp/coroutine.hpp"
#include "redlock/cpp/holders.hpp"
#include "redlock/cpp/mutex.hpp"
#include "redlock/cpp/testing.hpp"

#pragma pop_macro("min")
#pragma pop_macro("max")

#endif // REDLOCK_HPP
