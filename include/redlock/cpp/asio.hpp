// redlock/cpp/asio.hpp - locks in the coroutines of Asio (C++20). Include <asio.hpp> or <boost/asio.hpp> before this file.

#ifndef REDLOCK_CPP_ASIO_HPP
#define REDLOCK_CPP_ASIO_HPP

#include "../../redlock.hpp"

#if defined(_WIN32)
#error "redlock/cpp/asio.hpp needs redlock::event_loop, which Windows does not have"
#elif !defined(ASIO_HAS_CO_AWAIT) && !defined(BOOST_ASIO_HAS_CO_AWAIT)
#error "redlock/cpp/asio.hpp needs C++20, and <asio.hpp> or <boost/asio.hpp> before it"
#endif

#include <exception>
#include <optional>
#include <unordered_set>

namespace redlock {

namespace detail {
#if defined(ASIO_HAS_CO_AWAIT)
namespace io = ::asio;
using io_error_code = ::asio::error_code;
#else
namespace io = ::boost::asio;
using io_error_code = ::boost::system::error_code;
#endif
} // namespace detail

/// The operations of an event_loop as asio::awaitable. They throw redlock::error, with errc::cancelled if Asio cancels them or
/// this object is destroyed. Even then, an unlock() that came after the end of its lease throws errc::lost.
///
///     redlock::asio_loop locks(context.get_executor(), nodes);
///     const redlock::lease lease = co_await locks.lock(what);
///
/// Let all requests share one loop. On Linux, a client can have at most 100, and the constructor of the next one throws.
///
/// The client must outlive the loop. All coroutines that use a loop run on its executor: one thread, or a strand. Only
/// operations in progress keep run() from returning. Between them a thread of the library extends the locks, so that
/// options::extend_while_busy() must stay on. It notices a removed key only at the next extension, unless a coroutine awaits lost().
class asio_loop {
public:
    template <class Result>
    using awaitable = detail::io::awaitable<Result>;

    asio_loop(const detail::io::any_io_executor &executor, const client &nodes) : loop_(nodes), descriptor_(executor)
    {
        const int fd = loop_.fd();
        if (fd < 0)
            throw error(detail::why_no_descriptor(nodes.get(), fd));
        attach_descriptor(fd, nodes);
    }
    asio_loop(const detail::io::any_io_executor &, client &&) = delete;
    ~asio_loop()
    {
        for (auto next = calls_.begin(); next != calls_.end();)
            (*next++)->cancel_or_withdraw();
        (void)loop_.dispatch();

        while (!calls_.empty())
            (*calls_.begin())->withdraw();
        detach_descriptor();
    }

    awaitable<lease> lock(request what)
    {
        lease taken;
        pending_call running(*this, await_and_store([&] { return loop_.lock(std::move(what)); }, taken));
        co_await running.wait();
        co_return taken;
    }
    awaitable<void> unlock(const lease &held)
    {
        pending_call running(*this, await_operation([&] { return loop_.unlock(held); }), on_cancel::fetch_result);
        co_await running.wait();
    }
    awaitable<void> extend(const lease &held, milliseconds ttl)
    {
        pending_call running(*this, await_operation([&] { return loop_.extend(held, ttl); }));
        co_await running.wait();
    }
    /// See event_loop::lost().
    awaitable<bool> lost(const lease &held)
    {
        bool is_lost = false;
        pending_call running(*this, await_and_store([&] { return loop_.lost(held); }, is_lost));
        co_await running.wait();
        co_return is_lost;
    }

private:
    class pending_call;

    /// A cancelled release needs the library's result, which says whether the lease had expired.
    enum class on_cancel { withdraw, fetch_result };

    /// The coroutines of Asio await only their own kind. This one awaits an operation of the event_loop for them.
    struct bridge {
        struct promise_type {
            bridge get_return_object() noexcept { return { std::coroutine_handle<promise_type>::from_promise(*this) }; }
            std::suspend_always initial_suspend() noexcept { return {}; }
            std::suspend_always final_suspend() noexcept { return {}; }
            void return_void() { caller->finish(nullptr); }
            void unhandled_exception() { caller->finish(std::current_exception()); }
            pending_call *caller = nullptr;
        };
        std::coroutine_handle<promise_type> frame;
    };
    template <class Start>
    static bridge await_operation(Start start)
    {
        co_await start();
    }
    template <class Start, class Result>
    static bridge await_and_store(Start start, Result &result)
    {
        result = co_await start();
    }

    /// An operation in progress. It may outlive the loop: a stopped io_context destroys its coroutines last.
    class pending_call {
    public:
        pending_call(asio_loop &owner, bridge work, on_cancel reaction = on_cancel::withdraw)
            : owner_(&owner), bridge_(work), on_cancel_(reaction), wakeup_timer_(owner.descriptor_.get_executor(), detail::instant::max())
        {
            owner.calls_.insert(this);
            bridge_.frame.promise().caller = this;
            bridge_.frame.resume();
            owner.update_watch();
        }
        pending_call(const pending_call &) = delete;
        pending_call &operator=(const pending_call &) = delete;
        ~pending_call()
        {
            asio_loop *const owner = owner_;
            if (owner == nullptr)
                return;
            withdraw();
            // The nodes may have granted a lock that nobody waits for any more.
            if (!result_)
                (void)owner->loop_.dispatch();
            owner->update_watch();
        }

        awaitable<void> wait()
        {
            detail::io_error_code ignored;
            if (!result_)
                co_await wakeup_timer_.async_wait(detail::io::redirect_error(detail::io::use_awaitable, ignored));
            if (!result_ && owner_ != nullptr && on_cancel_ == on_cancel::fetch_result) {
                cancel_or_withdraw();
                (void)owner_->loop_.dispatch();
            }

            if (!result_)
                throw error(failure(REDLOCK_E_CANCELLED));
            if (*result_)
                std::rethrow_exception(*result_);
        }
        void finish(std::exception_ptr failed)
        {
            result_ = std::move(failed);
            wakeup_timer_.cancel();
        }
        void cancel_or_withdraw()
        {
            if (on_cancel_ == on_cancel::fetch_result)
                owner_->loop_.cancel(bridge_.frame);
            else
                withdraw();
        }
        void withdraw()
        {
            std::exchange(owner_, nullptr)->calls_.erase(this);
            bridge_.frame.destroy();
            wakeup_timer_.cancel();
        }

    private:
        asio_loop *owner_;
        bridge bridge_;
        on_cancel on_cancel_;
        detail::io::steady_timer wakeup_timer_; // never expires, and is cancelled to resume wait()
        std::optional<std::exception_ptr> result_;
    };

#if defined(__linux__)
    void attach_descriptor(int fd, const client &) { descriptor_.assign(fd); }
    void detach_descriptor() { (void)descriptor_.release(); } // the descriptor belongs to loop_
#else
    /// Gives Asio a copy of the loop's kqueue. Older versions of Asio wait only for a descriptor that they have made
    /// non-blocking, which a kqueue refuses. So Asio does that to a copy of the client's descriptor, and the kqueue then
    /// takes the place of that copy.
    void attach_descriptor(int kqueue_fd, const client &nodes)
    {
        const int copy = ::fcntl(redlock_fd(nodes.get()), F_DUPFD_CLOEXEC, 0);
        if (copy < 0)
            throw error(detail::why_no_descriptor(nodes.get(), REDLOCK_E_INTERNAL));
        descriptor_.assign(copy);
        descriptor_.native_non_blocking(true);

        if (::dup2(kqueue_fd, copy) < 0 || ::fcntl(copy, F_SETFD, FD_CLOEXEC) < 0)
            throw error(detail::why_no_descriptor(nodes.get(), REDLOCK_E_INTERNAL));
    }
    /// Asio closes its copy, except in a forked child. A child inherits no kqueue, so the number may belong to another file.
    void detach_descriptor()
    {
        if (loop_.fd() == REDLOCK_E_FORKED)
            (void)descriptor_.release();
    }
#endif

    /// Watches the descriptor as long as somebody waits.
    void update_watch()
    {
        if (loop_.is_idle()) {
            descriptor_.cancel();
        } else if (!std::exchange(*is_watching_, true)) {
            descriptor_.async_wait(descriptor_.wait_read, [this, alive = std::weak_ptr<bool>(is_watching_)](detail::io_error_code) {
                if (alive.expired())
                    return;
                *is_watching_ = false;
                (void)loop_.dispatch(); // a failure ends all operations
                update_watch();
            });
        }
    }

    event_loop loop_;
    detail::io::posix::stream_descriptor descriptor_;
    const std::shared_ptr<bool> is_watching_ = std::make_shared<bool>(false);
    std::unordered_set<pending_call *> calls_;
};

} // namespace redlock

#endif // REDLOCK_CPP_ASIO_HPP
