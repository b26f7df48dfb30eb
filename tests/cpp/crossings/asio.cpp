// The adapter of redlock::asio_loop for tests/conformance/crossings: `asio FORM NAME`.
#include "adapter.hpp"

#include <asio.hpp>

#include "redlock/cpp/asio.hpp"

using namespace crossings;

namespace {

class program {
public:
    program(const redlock::client &client, std::string name) : client_(client), name_(std::move(name)) {}

    void run(bool holds)
    {
        if (holds)
            asio::co_spawn(context_, hold(), asio::detached);
        await_order();
        context_.run();
    }

private:
    void await_order()
    {
        input_.async_wait(input_.wait_read, [this](asio::error_code) {
            const std::optional<std::string> order = read_order();
            if (!order)
                return context_.stop();
            obey(*order);
            await_order();
        });
    }

    void obey(const std::string &order)
    {
        if (order == "watch") {
            asio::co_spawn(context_, watch(), asio::detached);
        } else if (order == "acquire") {
            report(acquire());
        } else if (order == "extend") {
            report(locks_.extend(lease_, extension()));
        } else if (!check_or_close(order, client_, [this] { return lease_.held(); })) {
            report(locks_.unlock(lease_));
            if (order == "cancel") {
                limit_.expires_after(std::chrono::milliseconds(100));
                limit_.async_wait([this](asio::error_code) { cancel_.emit(asio::cancellation_type::terminal); });
            }
        }
    }

    void report(asio::awaitable<void> call)
    {
        const auto on_end = [](const std::exception_ptr &thrown) {
            try {
                if (thrown)
                    std::rethrow_exception(thrown);
                say_result({});
            } catch (const redlock::error &failed) {
                say_result(failed.code());
            }
        };
        asio::co_spawn(context_, std::move(call), asio::bind_cancellation_slot(cancel_.slot(), on_end));
    }

    asio::awaitable<void> hold()
    {
        lease_ = co_await locks_.lock(redlock::request(name_));
        say("held");
    }

    asio::awaitable<void> acquire() { lease_ = co_await locks_.lock(one_attempt(name_)); }

    asio::awaitable<void> watch()
    {
        // False stands for a release, which only a close makes during the work.
        (void)co_await locks_.lost(lease_);
        say("told");
    }

    const redlock::client &client_;
    const std::string name_;
    redlock::lease lease_;
    asio::cancellation_signal cancel_;
    asio::io_context context_;
    asio::posix::stream_descriptor input_{ context_, STDIN_FILENO };
    asio::steady_timer limit_{ context_ };
    redlock::asio_loop locks_{ context_.get_executor(), client_ };
};

void run(const redlock::client &client, const std::string &form, const std::string &name)
{
    program(client, name).run(form != "calls");
}

} // namespace

int main(int count, char **arguments) { return run_adapter(count, arguments, run); }
