// Tests how the client behaves inside a program: its scopes, threads, forks and event loop.
#include "server.hpp"

#include <atomic>
#include <csignal>
#include <fcntl.h>
#include <future>
#include <poll.h>
#include <pthread.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <thread>
#include <unistd.h>

// REQ-SHUT-EXITLAST. This test comes first, so that its handler is registered before OpenSSL starts.
TEST(an_exit_handler_registered_before_the_client_can_release)
{
    static Ticket *ticket;
    static Client *client;
    std::string url = shared().url();
    pid_t child = fork();
    if (child == 0) {
        std::atexit([] {
            drop_connection(*client);
            _exit(ticketing_release(ticket->get(), nullptr));
        });
        client = new Client(url);
        ticket = new Ticket(client->acquire("k", fixed_lease(1h)));
        std::exit(1);
    }
    int status;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
    shared().expect_empty();
}

// REQ-SHUT-OFFLINE
TEST(closing_releases_after_the_connection_was_dropped)
{
    Client client(shared().url(), shared().patient_options());
    Ticket ticket = client.acquire("k", fixed_lease(1h));
    drop_connection(client);
    client.close();
    shared().expect_empty();
}

TEST(leaving_a_scope_releases_after_the_connection_was_dropped)
{
    Client client(shared().url(), shared().patient_options());
    {
        Ticket ticket = client.acquire("k", fixed_lease(1h));
        drop_connection(client);
    }
    shared().expect_empty(); // The client is still open, and nobody calls it.
}

TEST(leaving_a_scope_releases_if_the_end_of_the_connection_is_behind_a_reply)
{
    Client client(shared().url(), shared().patient_options());
    ticketing_call *ping;
    {
        Ticket ticket = client.acquire("k", fixed_lease(1h));
        CHECK(ticketing_begin_ping(client.get(), &ping, nullptr) == TICKETING_OK);
        pollfd reply = {ticketing_descriptor(client.get()), POLLIN, 0};
        CHECK(poll(&reply, 1, static_cast<int>(patience().count())) == 1);
        drop_connection(client);
        std::this_thread::sleep_for(unit()); // The program stalls.
    }
    shared().expect_empty();
    ticketing_call_free(ping);
}

// REQ-SCOPE-REPORT
TEST(a_release_reports_a_restart_during_a_stall)
{
    Server server;
    expect_losses(server, server.patient_options(), [&](auto &) { server.replace(); });
}

// REQ-SCOPE-REPORT REQ-SCOPE-NOMASK
TEST(a_block_reports_a_loss_unless_it_throws)
{
    Client client(shared().url(), shared().patient_options());
    auto outlast = [](Ticket &ticket) { CHECK(ticket.wait_lost(patience())); };
    CHECK(status_of([&] { client.with_ticket("k", outlast, fixed_lease(3 * unit())); }) == TICKETING_LOST);
    auto fail = [&](Ticket &ticket) {
        outlast(ticket);
        throw ticketing::Error(TICKETING_HELD, "the body's own");
    };
    CHECK(status_of([&] { client.with_ticket("k", fail, fixed_lease(30 * unit())); }) == TICKETING_HELD);
    shared().expect_empty();
}

TEST(assigning_a_client_closes_the_old_one_with_its_own_hooks)
{
    auto losses = std::make_shared<int>(0);
    ticketing::Options options = shared().patient_options();
    options.on_event = [losses](const ticketing_event &event) { *losses += event.kind == TICKETING_EVENT_LOST; };
    Client client(shared().url(), options);
    Ticket ticket = client.acquire("k");
    client = Client(shared().url(), shared().patient_options());
    CHECK(*losses == 1 && ticket.lost());
    client.acquire("k").release();
}

// REQ-HOST-DEATH
TEST(an_exception_in_a_hook_is_logged_and_fails_no_call)
{
    int events = 0, warnings = 0;
    ticketing::Options options = shared().patient_options();
    options.on_event = [&](const ticketing_event &) { throw ++events; };
    options.on_log = [&](ticketing_log_level level, const char *) { throw warnings += level == TICKETING_LOG_WARNING; };
    Client client(shared().url(), options);
    client.acquire("k").release();
    CHECK(events == 3 && warnings == 3);
}

// REQ-HOST-APART
TEST(a_blocked_hook_delays_no_other_thread)
{
    std::promise<void> entered, done;
    ticketing::Options options = shared().patient_options();
    options.on_event = [&](const ticketing_event &event) {
        if (event.kind == TICKETING_EVENT_EXTENDED) {
            entered.set_value();
            done.get_future().wait();
        }
    };
    Client client(shared().url(), options);
    std::thread blocked([&] { client.acquire("a").extend(1min); });
    entered.get_future().wait();
    CHECK(acquire_briefly(client, "b").wait_lost(patience()));
    done.set_value();
    blocked.join();
    shared().expect_empty();
}

TEST(wait_lost_accepts_negative_and_maximum_timeouts)
{
    Client client(shared().url(), shared().patient_options());
    Ticket ticket = client.acquire("k", fixed_lease(1h));
    CHECK(!ticket.wait_lost(-1ms));
    CHECK(acquire_briefly(client, "brief").wait_lost(std::chrono::milliseconds::max()));
}

TEST(wait_lost_returns_not_held_after_a_release_or_hand_over)
{
    Client client(shared().url(), shared().patient_options());
    Ticket released = client.acquire("a", fixed_lease(1h)), handed = client.acquire("b", fixed_lease(1h));
    ticketing_call *calls[2];
    ticketing_begin_wait_lost(released.get(), &calls[0]);
    ticketing_begin_wait_lost(handed.get(), &calls[1]);
    released.release();
    client.adopt(handed.hand_over()).release();
    for (ticketing_call *call : calls) {
        CHECK(ticketing_call_wait(call, 0, nullptr, nullptr) == TICKETING_NOT_HELD);
        ticketing_call_free(call);
    }
    CHECK(ticketing_wait_lost(released.get(), TICKETING_FOREVER) == TICKETING_NOT_HELD);
}

TEST(descriptors_that_a_forked_child_has_reused_stay_open)
{
    enum { DESCRIPTORS = 64 };
    Client client(shared().url(), shared().patient_options());
    pid_t child = fork();
    if (child == 0) {
        for (int fd = 3; fd < DESCRIPTORS; fd++)
            close(fd);
        for (int fd = 3; fd < DESCRIPTORS; fd++)
            open("/dev/null", O_WRONLY);
        bool is_right = ticketing_ping(client.get(), nullptr) == TICKETING_OK;
        struct stat status;
        for (int fd = 3; fd < DESCRIPTORS; fd++)
            is_right &= fstat(fd, &status) == 0 && S_ISCHR(status.st_mode);
        _exit(is_right ? 0 : 1);
    }
    int status;
    CHECK(waitpid(child, &status, 0) == child && status == 0);
}

// Cancels a thread that waits for another one, and then the thread that does the I/O.
TEST(cancelled_threads_leave_no_waiter_or_ticket)
{
    Client client(shared().url(), shared().patient_options());
    Ticket held = client.acquire("k", fixed_lease(1h));
    auto acquire = [](void *given) -> void * {
        ticketing_ticket *ticket;
        (void)ticketing_acquire(static_cast<ticketing_client *>(given), "k", nullptr, &ticket, nullptr);
        return nullptr;
    };
    auto run = [](void *given) -> void * {
        ticketing_run(static_cast<ticketing_client *>(given), -1);
        return nullptr;
    };
    pthread_t threads[3];
    for (int i = 0; i < 2; i++) {
        CHECK(pthread_create(&threads[i], nullptr, acquire, client.get()) == 0);
        eventually("the thread waits", [&] { return shared().count("waiters") == i + 1; });
    }
    CHECK(pthread_create(&threads[2], nullptr, run, client.get()) == 0);
    for (int i : {1, 0, 2}) {
        void *result;
        CHECK(pthread_cancel(threads[i]) == 0 && pthread_join(threads[i], &result) == 0);
        CHECK(result == PTHREAD_CANCELED);
    }
    held.release();
    shared().expect_empty();
}

TEST(a_cancelled_thread_still_releases)
{
    Client client(shared().url(), shared().patient_options());
    Ticket held = client.acquire("k", fixed_lease(1h));
    auto release = [](void *given) -> void * {
        pthread_cancel(pthread_self());
        ticketing_release(static_cast<ticketing_ticket *>(given), nullptr);
        return nullptr;
    };
    pthread_t thread;
    CHECK(pthread_create(&thread, nullptr, release, held.get()) == 0 && pthread_join(thread, nullptr) == 0);
    shared().expect_empty();
}

TEST(a_hook_can_destroy_a_ticket)
{
    std::optional<Ticket> held;
    ticketing::Options options = shared().patient_options();
    options.on_event = [&](const ticketing_event &) { held.reset(); };
    Client client(shared().url(), options);
    Ticket first = client.acquire("a", fixed_lease(1h));
    held = std::move(first);
    client.acquire("b").release();
    CHECK(!held);
    shared().expect_empty();
}

TEST(a_new_connection_has_a_new_descriptor)
{
    Client client(shared().url(), shared().patient_options());
    for (int round = 0; round < 3; round++) {
        int before = ticketing_descriptor(client.get());
        drop_connection(client);
        client.ping();
        CHECK(ticketing_descriptor(client.get()) != before);
    }
}
