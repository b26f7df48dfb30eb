// Tests where a client finds its servers and its login, and what it says about waits: tools/servers run 3 -- test_connecting.
// It is linked into the program of test_lifetimes.cpp.
#include "support.hpp"

#include <sys/wait.h>

#include <stdexcept>
#include <thread>

using namespace test;

namespace {

redlock::options patiently() { return redlock::options().node_timeout(seconds(2)).connect_timeout(seconds(5)); }

redlock::credentials login(const std::string &user, int generation)
{
    return { user, "token-" + std::to_string(generation) };
}

void rotate(const std::string &user, int generation)
{
    REQUIRE(ask(nodes()[0], "ACL SETUSER " + user + " on resetpass ~* &* +@all >" + login(user, generation).password) == "+OK\r\n");
}

} // namespace

TEST_CASE("a client finds its servers in the environment")
{
    unsetenv("REDLOCK_SERVERS");
    unsetenv("REDIS_URL");
    redlock::failure why;
    CHECK_FALSE(redlock::client::from_environment(patiently(), why));
    CHECK((why.code() == redlock::errc::invalid && has(why.message(), "REDIS_URL")));
    setenv("REDIS_URL", nodes()[0].c_str(), 1);
    setenv("REDLOCK_SERVERS", "", 1);
    CHECK(redlock::client::from_environment().node_count() == 1);
    setenv("REDLOCK_SERVERS", ("[\"" + nodes()[0] + "\", \"" + nodes()[1] + "\"]\n").c_str(), 1);
    CHECK(redlock::client::from_environment().node_url(1) == nodes()[1]);

    const std::string user = fresh("user");
    rotate(user, 0);
    unsetenv("REDLOCK_SERVERS");
    setenv("REDLOCK_PASSWORD", "token-0\n", 1);
    CHECK(redlock::client::from_environment(patiently().username(user.c_str())).try_lock(fresh("lock")));
    setenv("REDLOCK_PASSWORD", "wrong", 1);
    CHECK(redlock::client::from_environment(patiently().username(user.c_str()).password("token-0")).try_lock(fresh("lock")));
    unsetenv("REDLOCK_PASSWORD");

    setenv("REDLOCK_TTL", "soon", 1);
    CHECK_FALSE(redlock::client::from_environment(patiently(), why));
    CHECK(redlock::client::from_environment(patiently().default_ttl(seconds(5)), why));
    unsetenv("REDLOCK_TTL");
}

TEST_CASE("a lock outlives three rotations of its password")
{
    const std::string user = fresh("user"), name = fresh("lock");
    std::atomic<int> current{ 0 }, provided{ -1 };
    rotate(user, 0);
    const redlock::client c(nodes()[0], patiently().credentials_from([&] { return login(user, provided = current.load()); }));
    const redlock::lease lease = c.lock(redlock::request(name, seconds(60)).auto_extend());
    while (current < 3) {
        rotate(user, ++current);
        CHECK(ask(nodes()[0], "CLIENT KILL USER " + user) == ":1\r\n");
        std::error_code code;
        await([&] { return c.inspect(name, code).is_held() && provided == current; });
    }
    lease.unlock();
}

TEST_CASE("a provider is asked before the expiry, and its failure reaches the caller")
{
    const std::string user = fresh("user");
    rotate(user, 0);
    std::atomic<bool> works{ false };
    std::atomic<int> successes{ 0 };
    const redlock::client c(nodes()[0], patiently().credentials_from([&] {
        if (!works)
            throw std::runtime_error("no token for you");
        redlock::credentials made = login(user, 0);
        made.expires = std::chrono::system_clock::now() + seconds(1);
        ++successes;
        return made;
    }));
    redlock::failure why;
    await([&] { return !c.try_lock(redlock::request(fresh("lock")), why) && has(why.message(), "no token for you"); });
    works = true;
    CHECK(c.lock(fresh("lock")).held());
    await([&] { return successes >= 2; });
}

TEST_CASE("credentials can be replaced without a provider")
{
    const std::string user = fresh("user");
    rotate(user, 0);
    const redlock::client c(nodes()[0], patiently());
    c.set_credentials(login(user, 0));
    await([&] { return c.try_lock(fresh("lock")) && ask(nodes()[0], "CLIENT KILL USER " + user) == ":1\r\n"; });
    CHECK_THROWS_AS(c.set_credentials(login(std::string("a\0b", 3), 0)), redlock::error);
}

TEST_CASE("a forked child does not wait for the thread of a provider")
{
    redlock::client c(nodes()[0], patiently().credentials_from([] { return redlock::credentials(); }));
    c.wait_ready(seconds(30));
    const pid_t child = fork();
    if (child == 0) {
        alarm(30);
        c = redlock::client();
        _exit(0);
    }
    int status = -1;
    CHECK((waitpid(child, &status, 0) == child && status == 0));
}

TEST_CASE("certificates and keys may be text")
{
    const std::string url = "rediss" + nodes()[0].substr(5);
    const auto refusal = [&](const redlock::options &how) {
        redlock::failure why;
        const redlock::client c(url, how, why);
        if (!why)
            c.wait_ready(seconds(30), why);
        return std::string(why.message());
    };
    CHECK(has(refusal(patiently().tls_ca_pem("no certificate")).c_str(), "tls_ca_pem"));
    CHECK(has(refusal(patiently().tls_insecure(true).tls_cert_pem("no certificate").tls_key_pem("no key")).c_str(), "tls_cert_pem"));
}

TEST_CASE("a client says why a call is waiting")
{
    const redlock::client c = patient(), holder = patient(redlock::options().label("web-3:812"));
    const std::string name = fresh("busy");
    redlock::lease lease = holder.lock(name);
    std::thread waiter([&] { (void)c.lock(name); });
    redlock::wait_report report;
    await([&] { return report || (report = c.next_report()); });
    CHECK((report.resource().str() == name && has(report.message(), "web-3:812") && report.level() == REDLOCK_LEVEL_INFO));
    lease.reset();
    waiter.join();
}

TEST_CASE("nothing that a program prints shows a password")
{
    const std::string password = "open-sesame", url = nodes()[0], address = url.substr(url.find("//") + 2);
    std::ostringstream printed;
    const auto print_failure = [&](const std::string &server, const redlock::options &how) {
        try {
            const redlock::client c(server, how);
            printed << c.node_url(0) << '\n';
            c.wait_ready(seconds(10));
            FAIL("the client is ready");
        } catch (const redlock::error &error) {
            printed << error.what() << '\n';
        }
    };
    print_failure("redis://nobody:" + password + "@" + address, patiently());
    print_failure(url + "?sentinel_password=" + password + "&db=broken", patiently());
    print_failure(url, patiently().username("nobody").password(password.c_str()));
    print_failure(url, patiently().username("nobody").password(password.c_str()).credentials_from([&] {
        return redlock::credentials("nobody", password);
    }));
    print_failure("rediss://" + address, patiently().tls_cert_pem(password.c_str()).tls_key_pem(password.c_str()));
    CHECK(has(printed.str(), "WRONGPASS"));
    CHECK_FALSE_MESSAGE(has(printed.str(), password), printed.str());
}

TEST_CASE("a reset empties the locks in memory, and a missing URL does not mean all of them")
{
    const std::string url = "memory://per-process/reset";
    const redlock::client client(url);
    const redlock::lease left = client.lock("job");
    CHECK_THROWS_AS(redlock::reset_memory(static_cast<const char *>(nullptr)), redlock::error);
    CHECK_THROWS_AS(redlock::reset_memory(url + '\0'), redlock::error);
    redlock::reset_memory("memory://per-process/unused");
    CHECK(client.inspect("job").is_held());
    redlock::reset_memory();
    CHECK(!client.inspect("job").is_held());
}
