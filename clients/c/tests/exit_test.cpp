// REQ-PASSIVE-FIXED: tests the renewals while a program exits or a plug-in is unloaded. The slow set runs these
// tests under ThreadSanitizer too.
#include "resolver.hpp"
#include "server.hpp"
#include "stuck_look_up.hpp"
#include "tls.hpp"

#include <atomic>
#include <dlfcn.h>
#include <filesystem>
#include <thread>
#include <unistd.h>

using std::this_thread::sleep_for;

// Once OpenSSL has shut down, it can't free what it keeps for a client or a thread.
static const std::string with_leaks = "ASAN_OPTIONS=detect_leaks=0 ";

static std::string plain_settings() { return "TICKETING_URL='" + shared().url() + "'"; }

static std::string tls_settings()
{
    const Folder &folder = tls().folder;
    return "TICKETING_URL='" + tls().server->url() + "' TICKETING_CA_FILE=" + folder / "ca.pem" +
           " TICKETING_CLIENT_CERT_FILE=" + folder / "client.pem" +
           " TICKETING_CLIENT_KEY_FILE=" + folder / "client.key";
}

using SettingsAndWords = std::vector<std::pair<std::string, std::string>>;

// Runs the programs side by side, because each may work for a whole lease. Each has a word for its key, and a command.
static bool succeed(const SettingsAndWords &cases, const std::map<std::string, std::string> &programs)
{
    std::vector<std::string> commands;
    for (const auto &[settings, words] : cases)
        for (const auto &[name, command] : programs)
            commands.push_back(settings + " WORKER='" + std::to_string(short_lease().count()) + " " + words + " " +
                               name + "' " + command);
    std::atomic<int> failures{0};
    run_in_threads(static_cast<int>(commands.size()), [&](int at) {
        if (int status = std::system(commands[at].c_str())) {
            std::fprintf(stderr, "status %d: %s\n", status, commands[at].c_str());
            failures++;
        }
    });
    return failures == 0;
}

// Runs exiting_worker.c as a program and as a plug-in.
static bool workers_succeed(const SettingsAndWords &cases)
{
    return succeed(cases,
                   {{"program", "'" EXITING_WORKER "'"}, {"plug-in", "'" PLUGIN_HOST "' '" WORKER_PLUGIN "' closes"}});
}

// Runs exiting_worker.c as a plug-in of a program that has started OpenSSL.
static bool late_workers_succeed(const SettingsAndWords &cases)
{
    return succeed(cases, {{"late", with_leaks + "'" OPENSSL_HOST "' '" WORKER_PLUGIN "'"}});
}

TEST(a_worker_keeps_its_lock_while_a_static_pool_joins_it)
{
    CHECK(workers_succeed({{plain_settings(), ""},
                           {plain_settings(), "reconnects"},
                           {tls_settings(), ""},
                           {tls_settings(), "reconnects"}}));
}

TEST(a_worker_keeps_its_lock_while_a_pool_in_another_library_joins_it)
{
    CHECK(workers_succeed({{plain_settings(), "library"}, {tls_settings(), "library reconnects"}}));
}

TEST(a_worker_keeps_its_lock_in_a_program_that_starts_openssl_before_its_client)
{
    CHECK(workers_succeed({{plain_settings(), "openssl reconnects"},
                           {tls_settings(), "openssl"},
                           {tls_settings(), "openssl reconnects"},
                           {tls_settings(), "openssl library reconnects"}}));
}

// Gives the client's thread time to crash.
static void linger()
{
    sleep_for(50ms);
    _exit(0);
}

// Each child exits at another point of its thread's reconnect, after which OpenSSL shuts down.
static void exit_while_reconnecting(const Tls &own, void (*register_handlers)())
{
    for (int round = 0; round < 30; round++) {
        in_a_child([&] {
            register_handlers();
            Client client(own.server->url(), own.options());
            Ticket ticket = client.acquire("exit" + std::to_string(round), renewed_lease(short_lease()));
            drop_connection(client);
            sleep_for(round * 5ms);
            std::exit(1);
        });
    }
}

TEST(a_program_calls_openssl_cleanup_at_exit_while_the_thread_reconnects)
{
    exit_while_reconnecting(tls(), [] {
        std::atexit(linger);
        std::atexit(reinterpret_cast<void (*)()>(dlsym(RTLD_DEFAULT, "OPENSSL_cleanup")));
    });
}

// In the remaining tests, OpenSSL starts before the library is loaded.

TEST(a_late_plug_in_keeps_its_lock_in_its_own_exit_handlers_and_without_tls)
{
    CHECK(late_workers_succeed({{tls_settings(), "reconnects"}, {plain_settings(), "last reconnects"}}));
}

TEST(a_live_connection_still_releases_after_openssl_has_shut_down)
{
    CHECK(late_workers_succeed({{tls_settings(), "last brief"}}));
}

TEST(a_worker_learns_at_once_that_its_client_cannot_reconnect_without_openssl)
{
    const Folder folder;
    CHECK(late_workers_succeed({{"2>" + folder / "errors " + tls_settings(), "last reconnects loses"}}));
    folder.run("grep -q 'OpenSSL has shut down' errors");
    tls().server->replace();
}

// The flag OPENSSL_INIT_NO_ATEXIT. The tests aren't compiled with OpenSSL's headers.
constexpr std::uint64_t without_exit_handler = 0x80000;

static bool has_started_openssl;
// Runs after all other exit handlers, and after the destructors of static objects.
static void (*last_exit_handler)();

// A second argument has the flags with which to start OpenSSL.
static void start_openssl_first(int count, char **words, char **)
{
    if (count < 3)
        return;
    on_exit([](int, void *) { last_exit_handler ? last_exit_handler() : void(); }, nullptr);
    auto start = reinterpret_cast<int (*)(std::uint64_t, const void *)>(dlsym(RTLD_DEFAULT, "OPENSSL_init_ssl"));
    has_started_openssl = start && start(std::strtoull(words[2], nullptr, 10), nullptr) == 1;
    CHECK(has_started_openssl);
}

// Only this section runs before the constructors of shared libraries.
[[gnu::section(".preinit_array"), gnu::used]] static auto *before_constructors = start_openssl_first;

// Runs the test again in a process that starts OpenSSL first, and calls `body` there with a server.
static void with_openssl_first(const char *test, std::uint64_t flags, const std::function<void(Tls &)> &body)
{
    if (has_started_openssl) {
        Tls own; // A static one would end when a child exits.
        body(own);
        return;
    }
    const std::string program = std::filesystem::read_symlink("/proc/self/exe");
    CHECK(std::system((with_leaks + "'" + program + "' " + test + " " + std::to_string(flags)).c_str()) == 0);
}

TEST(an_exit_handler_that_is_older_than_openssl_outlasts_the_thread_and_can_release)
{
    static Client *client;
    static Ticket *ticket;
    static NewThreads *threads;
    with_openssl_first(__func__, without_exit_handler, [](Tls &own) {
        in_a_child([&] {
            threads = new NewThreads;
            last_exit_handler = [] {
                eventually("the thread ends", [] { return threads->count() == 0; });
                drop_connection(*client);
                _exit(ticketing_release(ticket->get(), nullptr));
            };
            client = new Client(own.server->url(), own.options());
            ticket = new Ticket(client->acquire("k", renewed_lease(1h)));
            std::exit(1);
        });
    });
}

TEST(a_look_up_that_ends_during_the_exit_is_left_to_the_program)
{
    static Client *client;
    static Ticket *ticket;
    static StuckLookUp *look_up;
    with_openssl_first(__func__, without_exit_handler, [](Tls &own) {
        in_a_child([&] {
            last_exit_handler = [] {
                int descriptors = resources().first;
                look_up->answer();
                sleep_for(10 * unit());
                CHECK(resources().first == descriptors);
                _exit(ticketing_release(ticket->get(), nullptr));
            };
            addresses = {"127.0.0.1"};
            client = new Client("ticketings://a.nodes.test:" + own.server->port(), own.options());
            ticket = new Ticket(client->acquire("k", renewed_lease(1h)));
            look_up = new StuckLookUp(*client);
            std::exit(1);
        });
    });
}

TEST(a_program_exits_while_the_thread_reconnects_over_tls)
{
    with_openssl_first(__func__, 0, [](Tls &own) { exit_while_reconnecting(own, [] { last_exit_handler = linger; }); });
}
