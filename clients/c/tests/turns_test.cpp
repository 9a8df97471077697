// Tests a program that is busy, or has forked, and so gives the client few turns or none.
#include "server.hpp"

#include <csignal>
#include <poll.h>
#include <thread>

using std::chrono::steady_clock;
using std::this_thread::sleep_for;

// REQ-HOST-TURNS: the server can't report the loss, because it has closed the idle connection.
SLOW_TEST(a_check_after_a_long_step_reconnects_and_finds_a_loss)
{
    Server server({"--keepalive", "1s"});
    Client client(server.url(), server.patient_options());
    Ticket ticket = client.acquire("k", fixed_lease(1h));
    eventually("the connection is closed", [&] { return server.count("connections") == 0; });
    Client(server.url(), server.patient_options()).adopt(reference_to(ticket)).release();
    CHECK(ticket.lost());
}

// REQ-SCOPE-REPORT: the server can't report the loss, because it has closed the idle connections.
SLOW_TEST(a_release_reports_a_loss_during_a_long_stall)
{
    Server server({"--keepalive", "1s"});
    expect_losses(server, server.patient_options(), [&](const std::vector<std::string> &references) {
        eventually("the connections are closed", [&] { return server.count("connections") == 0; });
        Client other(server.url(), server.patient_options());
        for (const std::string &reference : references)
            other.adopt(reference).release();
    });
}

// REQ-HOST-TURNS
SLOW_TEST(a_silent_server_holds_up_neither_frequent_checks_nor_an_event_loop)
{
    Server server;
    Client plain(server.url(), server.patient_options()), looping(server.url(), server.patient_options());
    Ticket often = plain.acquire("a", renewed_lease(1h)), seldom = looping.acquire("b", renewed_lease(1h));
    ticketing_process(looping.get());
    often.check();
    server.signal(SIGSTOP);
    drop_connection(plain);
    drop_connection(looping);
    auto began = steady_clock::now();
    for (int i = 0; i < 100; i++)
        often.check();
    CHECK(steady_clock::now() - began < 50 * unit());
    sleep_for(20 * unit());
    began = steady_clock::now();
    seldom.check();
    CHECK(steady_clock::now() - began < 10 * unit());
    server.signal(SIGCONT);
}

SLOW_TEST(a_hook_may_free_the_ticket_that_is_being_checked)
{
    std::optional<Ticket> ticket;
    ticketing::Options options = shared().patient_options();
    options.on_event = [&](const ticketing_event &event) {
        if (event.kind == TICKETING_EVENT_EXTENDED)
            ticket.reset();
    };
    Client client(shared().url(), options);
    ticket = client.acquire("k", renewed_lease(1h));
    drop_connection(client);
    while (ticket) {
        sleep_for(5 * unit());
        CHECK(ticketing_ticket_check(ticket->get(), nullptr) == TICKETING_OK);
    }
    shared().expect_empty();
}

// REQ-HOST-STALL: the server gives up on the hello after five seconds.
SLOW_TEST(a_program_that_is_busy_while_it_connects_gets_its_connection)
{
    std::string url = shared().url();
    ticketing_client *client;
    ticketing_call *call;
    CHECK(ticketing_begin_connect(url.c_str(), nullptr, &client, &call, nullptr) == TICKETING_OK);
    sleep_for(5s + 10 * unit());
    CHECK(ticketing_call_wait(call, -1, nullptr, nullptr) == TICKETING_OK);
    ticketing_call_free(call);
    ticketing_client_free(client);
}

// REQ-HOST-EXPIRED REQ-FORK-TICKETS
SLOW_TEST(an_inherited_ticket_is_lost_when_its_lease_ends)
{
    Client client(shared().url(), shared().patient_options());
    Ticket lasting = client.acquire("a", fixed_lease(1h));
    Ticket awaited = client.acquire("b", renewed_lease(3 * unit())),
           polled = client.acquire("c", fixed_lease(3 * unit()));
    in_a_child([&] {
        CHECK(!lasting.lost() && !lasting.wait_lost(1ms) && lasting.remaining() == 0ms);
        CHECK(status_of([&] { lasting.check(); }) == TICKETING_CLOSED);
        CHECK(awaited.wait_lost(patience()) && awaited.lost());
        eventually("the ticket is lost", [&] { return polled.lost(); });
        CHECK(error_of([&] { polled.check(); }).reason() == TICKETING_LOST_EXPIRED);
        CHECK(status_of([&] { polled.release(); }) == TICKETING_CLOSED);
        Ticket freed = std::move(lasting);
    });
    lasting.release(); // This throws if the child has released it.
}

SLOW_TEST(a_child_adopts_what_was_handed_over_before_the_fork)
{
    Client client(shared().url(), shared().patient_options());
    std::string reference = client.acquire("k", fixed_lease(1h)).hand_over();
    in_a_child([&] { client.adopt(reference, renewed_lease(1h)).release(); });
    shared().expect_empty();
}

// REQ-SHUT-BOUND: a wait for each ticket would take a minute.
SLOW_TEST(tickets_that_are_freed_together_wait_only_once_for_a_dead_server)
{
    Server server;
    Client client(server.url(), server.patient_options());
    std::vector<Ticket> tickets;
    tickets.reserve(60);
    for (int i = 0; i < 60; i++)
        tickets.push_back(client.acquire(std::to_string(i), fixed_lease(1h)));
    server.kill_it();
    auto began = steady_clock::now();
    tickets.clear();
    CHECK(steady_clock::now() - began < 30s);
}

SLOW_TEST(tickets_that_are_freed_together_wait_only_once_for_a_server_that_greets_and_hangs)
{
    Server server;
    Client client(server.url(), server.patient_options());
    std::vector<Ticket> tickets;
    tickets.reserve(10);
    for (int i = 0; i < 10; i++)
        tickets.push_back(client.acquire(std::to_string(i), fixed_lease(1h)));
    server.signal(SIGSTOP);
    drop_connection(client);
    eventually("the client dials", [&] {
        ticketing_run(client.get(), 0);
        return ticketing_descriptor(client.get()) >= 0;
    });
    server.signal(SIGCONT);
    pollfd greeting = {ticketing_descriptor(client.get()), POLLIN, 0};
    CHECK(poll(&greeting, 1, static_cast<int>(patience().count())) == 1);
    server.signal(SIGSTOP);
    tickets.pop_back();
    auto began = steady_clock::now();
    tickets.clear();
    auto took = steady_clock::now() - began;
    server.signal(SIGCONT);
    CHECK(took < 3s); // A wait for each ticket would last until the handshake's timeout.
}

SLOW_TEST(a_freed_ticket_is_released_even_if_its_client_is_never_closed)
{
    std::string url = shared().url();
    in_a_child([&] { Ticket freed = (new Client(url))->acquire("k", fixed_lease(1h)); });
    shared().expect_empty();
}
