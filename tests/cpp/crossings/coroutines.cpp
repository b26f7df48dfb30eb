// The adapter of redlock::event_loop for tests/conformance/crossings: `coroutines FORM NAME`.
#include "adapter.hpp"

#include <poll.h>

using namespace crossings;

namespace {

/// A coroutine that starts immediately, and frees itself when it ends.
struct task {
    struct promise_type {
        task get_return_object() noexcept { return { std::coroutine_handle<promise_type>::from_promise(*this) }; }
        std::suspend_never initial_suspend() noexcept { return {}; }
        std::suspend_never final_suspend() noexcept { return {}; }
        void return_void() noexcept {}
        void unhandled_exception() { std::terminate(); }
    };
    std::coroutine_handle<promise_type> frame;
};

class program {
public:
    program(const redlock::client &client, std::string name) : client_(client), loop_(client), name_(std::move(name)) {}

    task hold()
    {
        lease_ = co_await loop_.lock(redlock::request(name_));
        say("held");
    }

    void take_orders()
    {
        pollfd watched[] = { { STDIN_FILENO, POLLIN, 0 }, { loop_.fd(), POLLIN, 0 } };
        while (poll(watched, 2, -1) > 0) {
            // Orders come first, so that a holder releases its lock right after a pause.
            if (watched[0].revents != 0) {
                const std::optional<std::string> order = read_order();
                if (!order)
                    return;
                obey(*order);
            }
            if (watched[1].revents != 0 && loop_.dispatch())
                return;
        }
    }

private:
    void obey(const std::string &order)
    {
        if (order == "watch") {
            watch();
        } else if (!check_or_close(order, client_, [this] { return lease_.held(); })) {
            const task running = call(order);
            // A coroutine is cancelled by destroying it.
            if (order == "cancel" && is_calling_) {
                running.frame.destroy();
                say("result aborted");
            }
        }
    }

    task watch()
    {
        // False stands for a release, which only a close makes during the work.
        (void)co_await loop_.lost(lease_);
        say("told");
    }

    task call(const std::string order) // NOLINT(performance-unnecessary-value-param): a coroutine outlives its caller's string.
    {
        std::error_code code;
        is_calling_ = true;
        if (order == "acquire")
            lease_ = co_await loop_.lock(one_attempt(name_), code);
        else if (order == "extend")
            co_await loop_.extend(lease_, extension(), code);
        else
            co_await loop_.unlock(lease_, code);
        is_calling_ = false;
        say_result(code);
    }

    const redlock::client &client_;
    redlock::event_loop loop_;
    const std::string name_;
    redlock::lease lease_;
    bool is_calling_ = false;
};

void run(const redlock::client &client, const std::string &form, const std::string &name)
{
    program adapter(client, name);
    if (form != "calls")
        adapter.hold();
    adapter.take_orders();
}

} // namespace

int main(int count, char **arguments) { return run_adapter(count, arguments, run); }
