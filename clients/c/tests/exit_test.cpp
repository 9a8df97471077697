// REQ-PASSIVE-FIXED: tests the renewals while a program exits or a plug-in is unloaded. The slow set runs these
// tests under ThreadSanitizer too.
#include "resolver.hpp"
#include "server.hpp"
#include "stuck_look_up.hpp"
#include "tls.hpp"

#include <atomic>
#include <dlfcn.h>
#include <thread>
#include <unistd.h>

using std::this_thread::sleep_for;

// The flag OPENSSL_INIT_NO_ATEXIT. The tests aren't compiled with OpenSSL's headers.
constexpr std::uint64_t without_exit_handler = 0x80000;

static void start_openssl(std::uint64_t flags)
{
    auto start = reinterpret_cast<int (*)(std::uint64_t, const void *)>(dlsym(RTLD_DEFAULT, "OPENSSL_init_ssl"));
    CHECK(start && start(flags, nullptr) == 1);
}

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

// Runs exiting_worker.c as a program and as a plug-in, side by side, because each may work for a whole lease.
static bool workers_succeed(const std::vector<std::pair<std::string, std::string>> &settings_and_words)
{
    std::vector<std::string> commands;
    for (const auto &[settings, words] : settings_and_words) {
        std::string start = settings + " WORKER='" + std::to_string(short_lease().count()) + " " + words;
        commands.push_back(start + "' '" EXITING_WORKER "'");
        if (!words.contains("loses")) // OpenSSL outlives a plug-in.
            commands.push_back(start + " plug-in' '" PLUGIN_HOST "' '" WORKER_PLUGIN "' closes");
    }
    std::atomic<int> failures{0};
    run_in_threads(static_cast<int>(commands.size()), [&](int at) {
        if (int status = std::system(commands[at].c_str())) {
            std::fprintf(stderr, "status %d: %s\n", status, commands[at].c_str());
            failures++;
        }
    });
    return failures == 0;
}

TEST(a_worker_keeps_its_lock_while_a_static_pool_joins_it)
{
    CHECK(workers_succeed({{plain_settings(), ""},
                           {plain_settings(), "reconnects"},
                           {with_leaks + plain_settings(), "openssl reconnects"},
                           {tls_settings(), ""},
                           {tls_settings(), "reconnects"}}));
}

TEST(a_worker_keeps_its_lock_while_a_pool_in_another_library_joins_it)
{
    CHECK(workers_succeed({{plain_settings(), "library"}, {tls_settings(), "library reconnects"}}));
}

TEST(a_live_connection_still_releases_after_openssl_has_shut_down)
{
    CHECK(workers_succeed({{with_leaks + tls_settings(), "openssl brief"}}));
}

TEST(a_worker_learns_at_once_that_its_client_cannot_reconnect_without_openssl)
{
    const std::string settings = with_leaks + tls_settings();
    const Folder folder;
    CHECK(workers_succeed({{"2>" + folder / "errors " + settings, "openssl reconnects loses"}}));
    folder.run("grep -q 'OpenSSL has shut down' errors");
    tls().server->replace();
}

// The library decides about its exit handler at the process's first client, so only children create clients here.

TEST(after_the_program_has_started_openssl_an_exit_handler_outlasts_the_thread_and_can_release)
{
    static Client *client;
    static Ticket *ticket;
    static NewThreads *threads;
    static Server &server = *tls().server;
    in_a_child([] {
        threads = new NewThreads;
        std::atexit([] {
            eventually("the thread ends", [] { return threads->count() == 0; });
            drop_connection(*client);
            _exit(ticketing_release(ticket->get(), nullptr));
        });
        start_openssl(without_exit_handler);
        client = new Client(server.url(), tls().options());
        ticket = new Ticket(client->acquire("k", renewed_lease(1h)));
        std::exit(1);
    });
}

TEST(a_look_up_that_ends_during_the_exit_is_left_to_the_program)
{
    static Client *client;
    static Ticket *ticket;
    static StuckLookUp *look_up;
    static Server &server = *tls().server;
    in_a_child([] {
        std::atexit([] {
            int descriptors = resources().first;
            look_up->answer();
            sleep_for(10 * unit());
            CHECK(resources().first == descriptors);
            _exit(ticketing_release(ticket->get(), nullptr));
        });
        addresses = {"127.0.0.1"};
        start_openssl(without_exit_handler);
        client = new Client("ticketings://a.nodes.test:" + server.port(), tls().options());
        ticket = new Ticket(client->acquire("k", renewed_lease(1h)));
        look_up = new StuckLookUp(*client);
        std::exit(1);
    });
}

// Each child exits at another point of its thread's reconnect, after which OpenSSL shuts down.
TEST(a_program_exits_while_the_thread_reconnects_over_tls)
{
    const std::string url = tls().server->url();
    const ticketing::Options options = tls().options();
    for (int round = 0; round < 30; round++) {
        in_a_child([&] {
            std::atexit([] {
                sleep_for(50ms);
                _exit(0);
            });
            start_openssl(0);
            Client client(url, options);
            Ticket ticket = client.acquire("exit" + std::to_string(round), renewed_lease(short_lease()));
            drop_connection(client);
            sleep_for(round * 5ms);
            std::exit(1);
        });
    }
}
