// A model of macOS's kqueue, on which Linux can run the C++ layer's code for macOS. It has the two rules in which a kqueue
// differs from an epoll set (xnu, bsd/kern/kern_event.c: knote_enqueue, knote_process and kqueueops):
//
// - An event is queued when its source becomes ready. It leaves the queue only when it is deleted, or when a kevent() that
//   asks for events finds that the source is no longer ready. The kqueue is readable while anything is queued.
// - A kqueue refuses every ioctl(), including the one that makes a descriptor non-blocking.
//
// The kqueue's descriptor is one end of a socket pair, and a thread plays the kernel at the other end. A call that the model
// does not cover aborts the program.
#include "sys/event.h"

#include <poll.h>
#include <sys/epoll.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include <cerrno>
#include <cstdarg>
#include <cstdio>
#include <cstdlib>
#include <map>
#include <memory>
#include <mutex>
#include <thread>
#include <utility>

namespace {

void require(bool holds, const char *what)
{
    if (holds)
        return;
    std::fprintf(stderr, "the model of kqueue requires %s\n", what);
    std::abort();
}

bool is_readable(int fd)
{
    pollfd ready = { fd, POLLIN, 0 };
    return poll(&ready, 1, 0) == 1;
}

class queue {
public:
    /// Takes over the kernel's end of the socket pair, and an empty epoll set.
    queue(int kernel_end, int sources) : kernel_end_(kernel_end), sources_(sources) { arm(EPOLL_CTL_ADD, kernel_end_); }
    queue(const queue &) = delete;
    queue &operator=(const queue &) = delete;
    ~queue()
    {
        close(kernel_end_);
        close(sources_);
    }

    /// Queues the sources that become ready, until the program has closed the kqueue.
    void watch()
    {
        for (;;) {
            epoll_event ready{};
            if (epoll_wait(sources_, &ready, 1, -1) != 1)
                continue;
            if (ready.data.fd == kernel_end_)
                return;

            const std::lock_guard<std::mutex> hold(gate_);
            is_queued_[{ EVFILT_READ, static_cast<uintptr_t>(ready.data.fd) }] = true;
            make_readable();
        }
    }

    /// Applies a change to the kqueue `fd`. Returns false and sets errno if it is refused.
    bool apply(int fd, const struct kevent &change)
    {
        const bool is_user = change.filter == EVFILT_USER;
        require(is_user || (change.filter == EVFILT_READ && change.flags == EV_ADD), "EVFILT_USER, or a new EVFILT_READ");
        require((change.flags & ~(EV_ADD | EV_DELETE)) == 0, "no flags but EV_ADD and EV_DELETE");

        const std::lock_guard<std::mutex> hold(gate_);
        const source name(change.filter, change.ident);
        if (is_queued_.count(name) == 0) {
            errno = ENOENT;
            if ((change.flags & EV_ADD) == 0 || (!is_user && !arm(EPOLL_CTL_ADD, static_cast<int>(change.ident))))
                return false;
        }

        is_queued_[name] |= is_user && (change.fflags & NOTE_TRIGGER) != 0;
        if ((change.flags & EV_DELETE) != 0)
            is_queued_.erase(name);
        show_readiness(fd);
        return true;
    }

    /// Returns the events of the kqueue `fd` that are still ready, and drops the others.
    int collect(int fd, struct kevent *events, int room)
    {
        const std::lock_guard<std::mutex> hold(gate_);
        int count = 0;
        for (auto &[name, is_queued] : is_queued_) {
            const auto [filter, ident] = name;
            if (!is_queued || count == room)
                continue;
            is_queued = filter == EVFILT_USER || is_readable(static_cast<int>(ident));
            if (is_queued)
                events[count++] = { ident, filter, 0, 0, 0, nullptr };
            else
                arm(EPOLL_CTL_MOD, static_cast<int>(ident));
        }
        show_readiness(fd);
        return count;
    }

private:
    /// A filter and an identifier.
    using source = std::pair<int16_t, uintptr_t>;

    /// Lets watch() notice once that the descriptor is readable.
    bool arm(int operation, int fd) const
    {
        epoll_event once{};
        once.events = EPOLLIN | EPOLLONESHOT;
        once.data.fd = fd;
        return epoll_ctl(sources_, operation, fd, &once) == 0;
    }

    void make_readable()
    {
        if (!std::exchange(is_signalled_, true))
            send(kernel_end_, "", 1, MSG_NOSIGNAL);
    }

    void show_readiness(int fd)
    {
        for (const auto &entry : is_queued_) {
            if (entry.second)
                return make_readable();
        }
        char byte = 0;
        if (std::exchange(is_signalled_, false))
            recv(fd, &byte, 1, 0);
    }

    const int kernel_end_;
    const int sources_;
    std::mutex gate_;
    std::map<source, bool> is_queued_;
    bool is_signalled_ = false;
};

/// The open kqueues, by the inode of their socket, which all copies of a descriptor share.
class registry {
public:
    /// The registry is never destroyed, because the threads of the kqueues may outlive main().
    static registry &instance()
    {
        static auto *const only = new registry;
        return *only;
    }

    void add(int fd, const std::shared_ptr<queue> &opened)
    {
        const std::lock_guard<std::mutex> hold(gate_);
        queues_[inode_of(fd)] = opened;
    }

    std::shared_ptr<queue> find(int fd)
    {
        const std::lock_guard<std::mutex> hold(gate_);
        const auto found = queues_.find(inode_of(fd));
        return found == queues_.end() ? nullptr : found->second.lock();
    }

private:
    static ino_t inode_of(int fd)
    {
        struct stat file {};
        return fstat(fd, &file) == 0 && S_ISSOCK(file.st_mode) ? file.st_ino : 0;
    }

    std::mutex gate_;
    std::map<ino_t, std::weak_ptr<queue>> queues_;
};

} // namespace

int kqueue()
{
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0, ends) != 0)
        return -1;
    const int sources = epoll_create1(EPOLL_CLOEXEC);
    require(sources >= 0, "three descriptors");

    const auto opened = std::make_shared<queue>(ends[1], sources);
    registry::instance().add(ends[0], opened);
    std::thread([opened] { opened->watch(); }).detach();
    return ends[0];
}

int kevent(int fd, const struct kevent *changes, int change_count, struct kevent *events, int room, const timespec *timeout)
{
    require(room == 0 || (timeout != nullptr && timeout->tv_sec == 0 && timeout->tv_nsec == 0), "a call that does not wait");
    const std::shared_ptr<queue> found = registry::instance().find(fd);
    if (!found) {
        errno = EBADF;
        return -1;
    }

    for (int i = 0; i < change_count; i++) {
        if (!found->apply(fd, changes[i]))
            return -1;
    }
    return found->collect(fd, events, room);
}

/// Replaces the C library's function in the whole program.
int ioctl(int fd, unsigned long request, ...) noexcept
{
    if (registry::instance().find(fd)) {
        errno = ENOTTY;
        return -1;
    }

    va_list rest;
    va_start(rest, request);
    void *const argument = va_arg(rest, void *);
    va_end(rest);
    return static_cast<int>(syscall(SYS_ioctl, fd, request, argument));
}
