// A client of the soak test that uses the C++ layer, and through it the C API. client.rs describes the environment
// variable, record.rs the records, and store.rs the two scripts of the store.
#include <redlock.hpp>

#include <arpa/inet.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmath>
#include <cstdio>
#include <cstdlib>
#include <ctime>
#include <fstream>
#include <random>
#include <sstream>
#include <thread>

using namespace std::chrono_literals;
using std::chrono::milliseconds;

namespace {

std::uint64_t number, incarnation, seed, lease_id;
std::uint16_t port;
std::int64_t patience_ms;
std::string urls, log_path, calm_path, read_script, write_script;
std::ofstream records;
std::mt19937_64 random_bits;

std::int64_t now()
{
    timespec time{};
    clock_gettime(CLOCK_BOOTTIME, &time);
    return time.tv_sec * 1'000'000'000 + time.tv_nsec;
}

int below(int limit) { return std::uniform_int_distribution<int>(0, limit - 1)(random_bits); }

template <class... Fields> std::string line(const Fields &...fields)
{
    std::ostringstream text;
    const char *gap = "";
    ((text << gap << fields, gap = " "), ...);
    return text.str();
}

// The flush at the end of the line writes it with one system call.
template <class... Fields> void record(const Fields &...fields) { records << line(fields...) << std::endl; }

void record_call(const char *kind, std::int64_t called, milliseconds wait, const redlock::failure &why)
{
    const char *status = why.message();
    switch (why.status()) {
    case REDLOCK_OK: status = "Ok"; break;
    case REDLOCK_E_NOT_ACQUIRED: status = "NotAcquired"; break;
    case REDLOCK_E_NO_QUORUM: status = "NoQuorum"; break;
    case REDLOCK_E_LOST: status = "Lost"; break;
    case REDLOCK_E_UNKNOWN: status = "Unknown"; break;
    }
    record("call", kind, called, now(), wait.count() + patience_ms, status);
}

class store {
public:
    store()
    {
        sockaddr_in address{};
        address.sin_family = AF_INET;
        address.sin_port = htons(port);
        address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
        if (connect(socket_, reinterpret_cast<sockaddr *>(&address), sizeof address) != 0)
            throw std::runtime_error("the store does not run");
        replies_ = fdopen(socket_, "r");
    }

    // Returns false if the store has seen a larger fencing token. A script that reads returns two numbers.
    bool ask(const std::string &command, std::uint64_t *numbers = nullptr)
    {
        dprintf(socket_, "%s\r\n", command.c_str());
        const std::string first = reply();
        if (first == "*2\r\n" && numbers != nullptr)
            for (int i = 0; i < 2; i++)
                reply(), numbers[i] = std::stoull(reply());
        else if (first != ":1\r\n" && first != "$-1\r\n")
            throw std::runtime_error(first);
        return first != "$-1\r\n";
    }

private:
    std::string reply()
    {
        char text[100];
        if (std::fgets(text, sizeof text, replies_) == nullptr)
            throw std::runtime_error("the store has gone");
        return text;
    }

    int socket_ = socket(AF_INET, SOCK_STREAM, 0);
    FILE *replies_ = nullptr;
};

// Reads the register, thinks for a while, and writes the next value if the lock is still held.
void update(store &data, const redlock::lease &lease, const std::string &name)
{
    std::uint64_t seen[2];
    const bool is_seen = data.ask(line("EVALSHA", read_script, 1, name, lease.fence()), seen);
    // Usually a moment, sometimes seconds.
    const double thinking_ns = 4e9 * std::pow(std::uniform_real_distribution<>()(random_bits), 16);
    const std::int64_t end = now() + static_cast<std::int64_t>(thinking_ns);
    std::int64_t known_until = lease.valid_until().count();
    while (lease.held() && now() < end) {
        std::this_thread::sleep_for(10ms);
        if (lease.valid_until().count() > known_until)
            record("until", lease_id, known_until = lease.valid_until().count());
    }
    if (is_seen && lease.remaining() > 5ms) {
        record("write", lease_id, lease.valid_until().count());
        const bool is_stored = data.ask(line("EVALSHA", write_script, 2, name, name + ":history", lease.fence(), seen[0] + 1,
                                             lease_id, seen[1]));
        record("wrote", lease_id, now(), is_stored ? "false" : "true");
    }
}

// Returns whether the lock was acquired.
bool work(const redlock::client &nodes, store &data, int resource, milliseconds ttl, milliseconds wait, bool auto_extend)
{
    redlock::request what("resource/" + std::to_string(resource), ttl);
    what.wait(wait).fence().auto_extend(auto_extend);
    redlock::failure why;
    std::int64_t called = now();
    const redlock::lease lease = nodes.lock(what, why);
    const std::int64_t locked = now();
    if (lease)
        record("lease", ++lease_id, resource, called, locked, lease.valid_until().count(), lease.fence());
    record_call("lock", called, wait, why);
    if (!lease)
        return false;
    update(data, lease, "Fenced:" + std::to_string(resource));
    called = now();
    record("over", lease_id, called);
    lease.unlock(why);
    record_call("unlock", called, 0ms, why);
    return true;
}

} // namespace

int main()
{
    const std::string prefix = std::getenv("REDLOCK_SOAK_PREFIX");
    std::istringstream(std::getenv("REDLOCK_SOAK_CLIENT")) >> number >> incarnation >> seed >> urls >> port >> log_path >>
        calm_path >> read_script >> write_script >> patience_ms;
    records.open(log_path, std::ios::app);
    random_bits.seed(seed ^ number << 32 ^ incarnation);
    lease_id = number << 56 | incarnation << 32;

    std::vector<std::string> all;
    std::istringstream list(urls);
    for (std::string url; std::getline(list, url, ',');)
        all.push_back(url);
    const redlock::client nodes(
        all, redlock::options().key_prefix(prefix).max_ttl(3s).restart_guard(REDLOCK_GUARD_STRICT));
    store data;
    record("ready");
    while (access(calm_path.c_str(), F_OK) != 0) {
        const milliseconds ttls[] = { 300ms, 1s, 3s }, waits[] = { 0ms, 500ms, 2500ms };
        work(nodes, data, below(3), ttls[below(3)], waits[below(3)], below(3) == 0);
        std::this_thread::sleep_for(milliseconds(below(20)));
    }
    for (int resource = 0; resource < 3; resource++)
        record("calm", resource, work(nodes, data, resource, 1s, 20s, false) ? "Ok" : "NotAcquired");
    record("done");
}
