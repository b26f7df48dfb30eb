// The adapter of the blocking calls for tests/conformance/crossings: `threads FORM NAME`. A mutex stands for the block.
#include "adapter.hpp"

#include <thread>

using namespace crossings;

namespace {

void make_calls(const redlock::client &client, const std::string &name)
{
    redlock::lease lease;
    while (const std::optional<std::string> order = read_order()) {
        std::error_code code;
        if (order == "acquire")
            lease = client.lock(one_attempt(name), code);
        else if (order == "extend")
            lease.extend(extension(), code);
        else if (order == "release")
            lease.unlock(code);
        else if (order == "extend-token")
            client.extend_token(name, lease.token(), extension(), code);
        else if (order == "unlock-token")
            client.unlock_token(name, lease.token(), code);
        else if (order == "force-unlock")
            (void)client.force_unlock(name, code);
        else if (!client.inspect(name, code).is_held() && !code)
            code = redlock::errc::lost;
        say_result(code);
    }
}

/// Takes orders until one ends the work, and returns whether that is a cancellation. `is_told` waits for the loss in a thread.
bool work(const redlock::client &client, const std::function<bool()> &is_held, const std::function<bool(const std::stop_token &)> &is_told)
{
    std::jthread watcher;
    say("held");
    while (const std::optional<std::string> order = read_order()) {
        if (order == "watch") {
            watcher = std::jthread([&](const std::stop_token &stop) {
                if (is_told(stop))
                    say("told");
            });
        } else if (!check_or_close(*order, client, is_held)) {
            return order == "cancel";
        }
    }
    return false;
}

void work_under(const redlock::client &client, const redlock::lease &lease)
{
    const auto is_told = [&](const std::stop_token &stop) {
        std::error_code code;
        return lease.wait_lost(redlock::no_limit, stop, code) || code == redlock::errc::closed;
    };
    (void)work(client, [&] { return lease.held(); }, is_told);
}

void lead(const redlock::client &client, const std::string &name)
{
    const redlock::canceller stop_leading;
    int terms = 0;
    const auto serve = [&](const redlock::leader_term &term) {
        // Only a timeout lets the watching thread end before the term does.
        const auto is_told = [&](const std::stop_token &stop) {
            while (!stop.stop_requested()) {
                if (term.wait_for(std::chrono::milliseconds(500)))
                    return true;
            }
            return false;
        };
        if (++terms > 1)
            say("result again");
        if (terms > 1 || work(client, [&] { return !term.stop_requested(); }, is_told))
            stop_leading.cancel();
    };

    std::error_code code;
    client.lead(name, stop_leading, serve, code);
    if (code != redlock::errc::cancelled)
        say_result(code);
    else if (terms == 1)
        say("result aborted");
}

void run(const redlock::client &client, const std::string &form, const std::string &name)
{
    std::error_code code;
    if (form == "calls") {
        make_calls(client, name);
    } else if (form == "leader") {
        lead(client, name);
    } else if (form == "block") {
        redlock::mutex mutex(client, name);
        mutex.lock();
        work_under(client, mutex.current());
        mutex.unlock(code);
        say_result(code);
    } else {
        const redlock::lease lease = client.lock(name);
        work_under(client, lease);
        lease.unlock(code);
        say_result(code);
    }

    // The client must go on repeating a failed release.
    while (read_order()) {
    }
}

} // namespace

int main(int count, char **arguments) { return run_adapter(count, arguments, run); }
