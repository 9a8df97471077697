// Tests host names, socket options and TLS.
#include "resolver.hpp"
#include "server.hpp"
#include "tls.hpp"

#include <arpa/inet.h>
#include <atomic>
#include <cstring>
#include <sys/syscall.h>
#include <thread>
#include <unistd.h>

static bool refuses_options;
static int options_refused;

extern "C" int setsockopt(int fd, int level, int name, const void *value, socklen_t size) noexcept
{
    if (!refuses_options)
        return static_cast<int>(syscall(SYS_setsockopt, fd, level, name, value, size));
    options_refused++;
    errno = ENOPROTOOPT;
    return -1;
}

TEST(refused_socket_options_are_ignored)
{
    refuses_options = true;
    Client(shared().url(), shared().patient_options()).ping();
    refuses_options = false;
    CHECK(options_refused > 0);
}

static std::string named_url() { return "ticketing://nodes.test:" + shared().port(); }

// REQ-CONNECT-ADDRESSES: the kernel accepts connections for a frozen server, which never greets.
TEST(the_next_address_is_tried_if_one_never_greets)
{
    int frozen = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    sockaddr_in at = {AF_INET, htons(static_cast<std::uint16_t>(std::stoi(shared().port()))), {}, {}};
    inet_pton(AF_INET, "127.0.0.2", &at.sin_addr);
    if (bind(frozen, reinterpret_cast<sockaddr *>(&at), sizeof at) == 0) {
        CHECK(listen(frozen, 8) == 0);
        addresses = {"127.0.0.2", "127.0.0.1"};
        Client(named_url()).ping();
    } else {
        CHECK(errno == EADDRNOTAVAIL);
        std::puts("skipped: this system has only one loopback address");
    }
    close(frozen);
    addresses = {};
    CHECK(message_contains(error_of([] { Client client(named_url()); }), "does not resolve"));
}

// REQ-URL-RESOLVE
TEST(a_look_up_without_addresses_is_made_again)
{
    for (int status : {0, EAI_AGAIN, EAI_NONAME}) {
        int lookups = 0;
        status_without_addresses = status;
        while_resolving = [&](auto &) { addresses.assign(++lookups > 1, "127.0.0.1"); };
        Client(named_url(), shared().patient_options()).ping();
        CHECK(lookups > 1);
    }
    while_resolving = nullptr;
}

// REQ-URL-RESOLVE: the connect timeout is three seconds.
SLOW_TEST(a_slow_resolver_does_not_use_up_the_connect_timeout)
{
    addresses = {"127.0.0.1"};
    while_resolving = [](auto &) { std::this_thread::sleep_for(3s + unit()); };
    Client(named_url(), shared().patient_options()).ping();
    while_resolving = nullptr;
}

// REQ-URL-RESOLVE
TEST(a_loss_is_noticed_while_another_thread_resolves)
{
    addresses = {"127.0.0.1"};
    Client client(named_url(), shared().patient_options());
    Ticket ticket = client.acquire("k", fixed_lease(30 * unit()));
    std::atomic<bool> is_resolving{false}, is_noticed{false};
    while_resolving = [&](auto &) {
        is_resolving = true;
        eventually("the loss is noticed", [&] { return is_noticed.load(); });
    };
    drop_connection(client);
    std::thread running([&] { client.run(); });
    eventually("the client resolves", [&] { return is_resolving.load(); });
    CHECK(ticket.wait_lost(patience()));
    is_noticed = true;
    client.close();
    running.join();
    while_resolving = nullptr;
    shared().expect_empty();
}

// REQ-SHUT-BOUND
TEST(closing_needs_no_resolver)
{
    addresses = {"127.0.0.1"};
    Client client(named_url(), shared().patient_options());
    Ticket ticket = client.acquire("k", fixed_lease(1h));
    addresses = {};
    drop_connection(client);
    client.close();
    shared().expect_empty();
}

TEST(mutual_tls_needs_a_client_certificate_and_a_trusted_ca)
{
    std::string url = tls().server->url();
    Client(url, tls().options()).acquire("k").release();
    ticketing::Options stranger{.tls_ca = tls().options().tls_ca};
    CHECK(status_of([&] { Client refused(url, stranger); }) == TICKETING_CONNECTION);
    CHECK(message_contains(error_of([&] { Client distrustful(url); }), "not trusted"));
}

// REQ-SCOPE-REPORT
SLOW_TEST(a_release_over_tls_reports_a_restart_during_a_stall)
{
    expect_losses(*tls().server, tls().options(), [](auto &) { tls().server->replace(); });
}

// Stops connecting once the first attempt has failed, and returns the warnings.
static std::string abandon_second_attempt(const char *url, bool cancels)
{
    std::string warnings;
    ticketing_options options = TICKETING_OPTIONS;
    options.connect_for_ms = TICKETING_FOREVER;
    options.data = &warnings;
    options.on_log = [](void *data, ticketing_log_level level, const char *line) {
        if (level == TICKETING_LOG_WARNING)
            *static_cast<std::string *>(data) += line;
    };
    int lookups = 0;
    addresses = {};
    while_resolving = [&](auto &) {
        if (++lookups > 1)
            addresses = {"127.0.0.1"};
    };
    ticketing_client *client;
    ticketing_call *call;
    CHECK(ticketing_begin_connect(url, &options, &client, &call, nullptr) == TICKETING_OK);
    eventually("the second attempt begins", [&] { return ticketing_process(client), lookups > 1; });
    if (!cancels)
        ticketing_close(client);
    ticketing_call_free(call);
    ticketing_client_free(client);
    while_resolving = nullptr;
    return warnings;
}

// The second attempt goes to the TLS port, which never greets a client that doesn't speak TLS.
TEST(an_abandoned_connect_logs_its_failure)
{
    std::string port = tls().server->port(), first = "ticketing://first.test:" + port;
    for (const std::string &url : {first, first + ",second.test:" + port})
        for (bool cancels : {true, false})
            CHECK(abandon_second_attempt(url.c_str(), cancels).contains("does not resolve"));
}

TEST(a_host_name_may_have_an_underscore)
{
    addresses = {"127.0.0.1"};
    Client("ticketings://lock_server:" + tls().server->port(), tls().options()).ping();
}

// REQ-HOST-STALL: the connect timeout of three seconds ends before the client has begun its handshake.
SLOW_TEST(a_busy_program_gets_time_for_its_tls_handshake)
{
    Client client = Client::lazy(tls().server->url(), tls().options());
    ticketing_call *call;
    CHECK(ticketing_begin_ping(client.get(), &call, nullptr) == TICKETING_OK);
    int first = ticketing_descriptor(client.get());
    std::this_thread::sleep_for(4s);
    ticketing_process(client.get());
    CHECK(ticketing_descriptor(client.get()) == first);
    CHECK(ticketing_call_wait(call, -1, nullptr, nullptr) == TICKETING_OK);
    ticketing_call_free(call);
}

// REQ-TLS-VERIFY
TEST(tls_server_name_cannot_disable_verification)
{
    std::string wrong_url = "ticketings://other.test:" + tls().server->port();
    ticketing::Options options = tls().options();
    addresses = {"127.0.0.1"};
    options.tls_server_name = "";
    CHECK(message_contains(error_of([&] { Client client(wrong_url, options); }), "not trusted"));
    Client(tls().server->url(), options).ping();
    options.tls_server_name = ".nodes.test";
    CHECK(status_of([&] { Client client(wrong_url, options); }) == TICKETING_INVALID_ARGUMENT);
    options.tls_server_name = "a.nodes.test";
    Client(wrong_url, options).ping();
}

// A client with its own copies of the TLS files.
struct Copies {
    Folder folder;
    std::vector<std::string> warnings;
    ticketing::Options options;

    Copies()
    {
        restore();
        options.tls_ca = folder / "ca.pem";
        options.tls_cert = folder / "client.pem";
        options.tls_key = folder / "client.key";
        options.on_log = [this](ticketing_log_level level, const char *line) {
            if (level == TICKETING_LOG_WARNING)
                warnings.emplace_back(line);
        };
    }

    void restore() const { folder.run("rm -f * && cp " + tls().folder / "* ."); }
    bool warned(const char *part) const { return !warnings.empty() && warnings.back().contains(part); }
};

static void reconnect(Client &client)
{
    drop_connection(client);
    client.ping();
}

// REQ-TLS-REREAD: an unusable file must not hide a change of another one.
TEST(certificates_are_read_for_each_connection)
{
    for (const char *change : {"cp client.pem ca.pem && rm client.key",
                               "rm ca.pem && openssl req -x509 -key client.key -subj /CN=stranger -out client.pem"}) {
        Copies copies;
        Client client(tls().server->url(), copies.options);
        copies.folder.run(change);
        drop_connection(client);
        eventually(change, [&] { return ticketing_run(client.get(), 1), copies.warned("no server could be reached"); });
        copies.restore();
        client.ping();
    }
}

// REQ-TLS-REREAD
TEST(the_last_good_certificates_stay_in_use)
{
    const std::pair<const char *, const char *> changes[] = {
        {"rm client.key", "client.key' can't be read"},
        {"echo rubbish > client.key", "client.key' can't be used"},
        {"cp server.key client.key", "client.key' can't be used"},
        {"rm client.key && mkfifo client.key", "client.key' can't be read"},
        {": > client.pem", "client.pem' can't be used"},
        {"rm ca.pem", "ca.pem' can't be read"},
        {"echo rubbish > ca.pem", "ca.pem' can't be used"}};
    Copies copies;
    Client client(tls().server->url(), copies.options);
    Ticket ticket = client.acquire("k", fixed_lease(1h));
    for (auto [change, warning] : changes) {
        copies.warnings.clear();
        copies.folder.run(change);
        reconnect(client);
        reconnect(client);
        copies.restore();
        reconnect(client);
        CHECK(copies.warnings.size() == 1 && copies.warned(warning));
    }
    ticket.release();
}

// REQ-TLS-REREAD
TEST(a_tls_key_from_a_pipe_is_read_only_once)
{
    Copies copies;
    copies.folder.run("mkfifo pipe");
    copies.options.tls_key = copies.folder / "pipe";
    std::thread writer([&] { copies.folder.run("cat client.key > pipe"); });
    Client client(tls().server->url(), copies.options);
    writer.join();
    reconnect(client);
    CHECK(copies.warnings.empty());
}

// REQ-TLS-VARIABLES REQ-TLS-MISSING
TEST(tls_files_come_from_variables)
{
    std::string url = tls().server->url();
    setenv("TICKETING_CA_FILE", (" " + tls().folder / "none.pem\r").c_str(), 1);
    setenv("TICKETING_CLIENT_KEY_FILE", tls().options().tls_key->c_str(), 1);
    CHECK(message_contains(error_of([&] { Client client(url); }), "TICKETING_CLIENT_CERT_FILE"));
    setenv("TICKETING_CLIENT_CERT_FILE", tls().options().tls_cert->c_str(), 1);
    ticketing::Error missing = error_of([&] { Client client(url); });
    CHECK(message_contains(missing, "none.pem' can't be read") &&
          missing.cause() == std::errc::no_such_file_or_directory);
    Client(url, tls().options()).ping();
    setenv("TICKETING_CA_FILE", tls().options().tls_ca->c_str(), 1);
    Client(url).ping();
    Client(shared().url()).ping(); // The variables don't switch TLS on.
    for (const char *name : {"TICKETING_CA_FILE", "TICKETING_CLIENT_CERT_FILE", "TICKETING_CLIENT_KEY_FILE"})
        unsetenv(name);
}
