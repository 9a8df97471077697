// REQ-SCOPE-DESTRUCTOR: tests that freeing a lost ticket, which can't fail, is not silent.
#include "server.hpp"

#include <algorithm>
#include <csignal>
#include <filesystem>
#include <fstream>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

static Ticket lost_ticket(Client &client)
{
    Ticket ticket = acquire_briefly(client, "k");
    CHECK(ticket.wait_lost(patience()));
    return ticket;
}

static bool is_one_loss(const std::string &text)
{
    return text.starts_with("ticketing: the ticket for \"k\" with token ") && text.contains(" is lost (") &&
           std::ranges::count(text, '\n') == 1 && text.ends_with('\n');
}

TEST(a_destructor_writes_a_loss_to_standard_error)
{
    Client client(shared().url(), shared().patient_options());
    CHECK(is_one_loss(standard_error_of([&] { lost_ticket(client); })));
}

TEST(a_block_that_throws_writes_its_loss_to_standard_error)
{
    Client client(shared().url(), shared().patient_options());
    auto fail = [&](Ticket &ticket) {
        Client(shared().url()).adopt(reference_to(ticket)).release();
        drop_connection(client);
        CHECK(ticket.wait_lost(patience()));
        throw ticketing::Error(TICKETING_HELD, "the body's own");
    };
    auto block = [&] { CHECK(status_of([&] { client.with_ticket("k", fail); }) == TICKETING_HELD); };
    CHECK(is_one_loss(standard_error_of(block)));
}

// The destructor doesn't wait for the reply, which the client reads during a later call.
TEST(a_loss_that_only_the_destructors_release_finds_is_reported)
{
    for (bool has_logger : {false, true}) {
        std::string logged;
        ticketing::Options options = shared().patient_options();
        if (has_logger)
            options.on_log = [&](ticketing_log_level level, const char *line) {
                logged += level == TICKETING_LOG_WARNING ? "ticketing: " + std::string(line) + "\n" : "";
            };
        Client client(shared().url(), options);
        std::optional<Ticket> ticket = client.acquire("k", fixed_lease(1h));
        Client(shared().url()).adopt(reference_to(*ticket)).release();
        std::string written = standard_error_of([&] {
            ticket.reset();
            client.ping();
        });
        CHECK(is_one_loss(has_logger ? logged : written) && (has_logger ? written : logged).empty());
    }
}

TEST(nothing_is_written_without_a_loss_or_if_the_program_has_been_told)
{
    int warnings = 0;
    ticketing::Options logging = shared().patient_options();
    logging.on_log = [&](ticketing_log_level level, const char *) { warnings += level == TICKETING_LOG_WARNING; };
    Client client(shared().url(), shared().patient_options()), logged(shared().url(), logging);
    std::string written = standard_error_of([&] {
        lost_ticket(logged);
        Ticket released = lost_ticket(client);
        status_of([&] { released.release(); });
        std::optional<Ticket> held = client.acquire("held");
        held.reset();
        Ticket outlives_its_client = client.acquire("closed");
        client.close();
    });
    CHECK(written.empty() && warnings == 1);
}

TEST(a_closed_standard_error_raises_no_sigpipe)
{
    const std::string url = shared().url();
    in_a_child([&] {
        Client client(url);
        std::optional<Ticket> ticket = lost_ticket(client);
        int ends[2];
        CHECK(pipe(ends) == 0 && dup2(ends[1], STDERR_FILENO) >= 0 && close(ends[0]) == 0);
        std::signal(SIGPIPE, SIG_DFL);
        ticket.reset();
        sigset_t blocked;
        pthread_sigmask(SIG_BLOCK, nullptr, &blocked);
        CHECK(!sigismember(&blocked, SIGPIPE));
    });
}

TEST(a_daemon_without_standard_error_keeps_the_loss_out_of_its_connection)
{
    const std::string url = shared().url();
    in_a_child([&] {
        for (int fd : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO})
            close(fd);
        Client client(url);
        std::optional<Ticket> ticket = lost_ticket(client);
        CHECK(ticketing_descriptor(client.get()) == STDERR_FILENO);
        ticket.reset();
        CHECK(status_of([&] { client.ping(); }) == TICKETING_OK);
    });
}

// Frees a lost ticket in a child, after `open_next` has opened what takes the place of its standard error.
static void lose_in_a_daemon(const std::function<int()> &open_next)
{
    const std::string url = shared().url();
    in_a_child([&] {
        Client client(url);
        Ticket ticket = lost_ticket(client);
        close(STDERR_FILENO);
        CHECK(open_next() == STDERR_FILENO);
    });
}

static std::string file_after_a_loss(const std::string &content, const char *mode)
{
    Folder folder;
    std::ofstream(folder / "file") << content;
    lose_in_a_daemon([&] { return fileno(std::fopen((folder / "file").c_str(), mode)); });
    std::ifstream file(folder / "file");
    return {std::istreambuf_iterator<char>(file), {}};
}

TEST(a_daemon_keeps_the_loss_out_of_its_data_file)
{
    CHECK(file_after_a_loss("balance=100", "r+") == "balance=100");
    CHECK(file_after_a_loss("", "w+").empty());
}

TEST(a_daemon_keeps_the_loss_out_of_its_own_socket)
{
    int ends[2];
    char received;
    CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0);
    lose_in_a_daemon([&] { return dup(ends[0]); });
    close(ends[0]);
    CHECK(read(ends[1], &received, 1) == 0);
    close(ends[1]);
}

TEST(a_daemon_keeps_the_loss_out_of_its_reply_to_a_peer_that_has_finished_sending)
{
    Folder folder;
    sockaddr_un address{.sun_family = AF_UNIX, .sun_path = {}};
    (folder / "socket").copy(address.sun_path, sizeof address.sun_path - 1);
    const auto *name = reinterpret_cast<const sockaddr *>(&address);
    int listener = socket(AF_UNIX, SOCK_STREAM, 0), peer = socket(AF_UNIX, SOCK_STREAM, 0);
    char received;
    CHECK(bind(listener, name, sizeof address) == 0 && listen(listener, 1) == 0);
    CHECK(connect(peer, name, sizeof address) == 0 && shutdown(peer, SHUT_WR) == 0);
    lose_in_a_daemon([&] { return accept(listener, nullptr, nullptr); });
    CHECK(read(peer, &received, 1) == 0);
    close(peer);
    close(listener);
}

TEST(a_log_socket_like_that_of_the_journal_gets_the_loss)
{
    int ends[2];
    char text[1000] = {};
    CHECK(socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0 && shutdown(ends[0], SHUT_RD) == 0);
    lose_in_a_daemon([&] { return dup2(ends[0], STDERR_FILENO); });
    close(ends[0]);
    CHECK(recv(ends[1], text, sizeof text - 1, MSG_DONTWAIT) > 0 && is_one_loss(text));
    close(ends[1]);
}

TEST(a_reopened_log_gets_the_loss)
{
    for (const char *mode : {"w", "a", "a+"})
        CHECK(is_one_loss(file_after_a_loss("", mode)));
}

// Test runners capture standard error in a temporary file that is open for reading too, and systemd in a socket.
TEST(any_standard_error_that_the_program_was_started_with_gets_the_loss)
{
    const std::string program = std::filesystem::read_symlink("/proc/self/exe");
    int ends[2];
    std::FILE *file = std::tmpfile();
    CHECK(file && socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0);
    for (int standard_error : {fileno(file), ends[0]})
        in_a_child([&] {
            dup2(standard_error, STDERR_FILENO);
            execl(program.c_str(), program.c_str(), "free_a_lost_ticket", nullptr);
        });
    std::rewind(file);
    close(ends[0]);
    for (int written : {fileno(file), ends[1]}) {
        char text[1000] = {};
        CHECK(read(written, text, sizeof text - 1) > 0 && is_one_loss(text));
    }
    std::fclose(file);
    close(ends[1]);
}

TEST_IN("programs that tests start", free_a_lost_ticket)
{
    Client client(shared().url(), shared().patient_options());
    lost_ticket(client);
}
