// REQ-SHUT-OPTION REQ-SHUT-LEFT: tests what closing does to held tickets by default.
#include "server.hpp"

#include <thread>

TEST(closing_or_destroying_a_client_leaves_held_keys_locked_and_warns_once)
{
    Server server;
    for (bool closes : {true, false}) {
        std::vector<Ticket> tickets;
        std::string written = standard_error_of([&] {
            Client client(server.url(), {.key_prefix = closes ? "closed/" : "destroyed/", .connect_for = patience()});
            for (const char *key : {"e", "d", "c", "b", "a"})
                tickets.push_back(client.acquire(key, renewed_lease(1h)));
            if (closes)
                client.close();
        });
        CHECK(written == "ticketing: the client was closed with 5 unreleased tickets (\"e\", \"d\", \"c\" and 2 more), "
                         "whose keys stay locked until their leases end; release each ticket before you close the "
                         "client, or turn on release_on_close if no work can still be running\n");
        CHECK(error_of([&] { tickets[0].release(); }).reason() == TICKETING_LOST_CLOSED);
    }
    CHECK(server.count("tickets") == 10);
}

TEST(the_option_is_off_in_c_with_and_without_an_initialiser)
{
    Server server;
    const ticketing_options initialised = TICKETING_OPTIONS;
    CHECK(!initialised.release_on_close);
    ticketing_client *client;
    ticketing_ticket *ticket;
    CHECK(ticketing_client_new(server.url().c_str(), nullptr, &client, nullptr) == TICKETING_OK);
    CHECK(ticketing_acquire(client, "k", nullptr, &ticket, nullptr) == TICKETING_OK);
    CHECK(standard_error_of([&] { ticketing_client_free(client); }).contains("1 unreleased ticket (\"k\")"));
    ticketing_ticket_free(ticket);
    CHECK(server.count("tickets") == 1);
}

TEST(holders_release_or_free_their_tickets_during_a_close)
{
    Client client(shared().url(), {.connect_for = patience()});
    std::string written = standard_error_of([&] {
        std::jthread releases([ticket = client.acquire("released", renewed_lease(1h))]() mutable {
            CHECK(ticket.wait_lost(patience()));
            CHECK(error_of([&] { ticket.release(); }).reason() == TICKETING_LOST_CLOSED);
        });
        std::jthread frees([ticket = client.acquire("freed", renewed_lease(1h))]() mutable {
            CHECK(Ticket(std::move(ticket)).wait_lost(patience()));
        });
        client.close();
    });
    CHECK(written.empty());
    shared().expect_empty();
}

TEST(closing_releases_a_grant_that_the_program_has_not_collected)
{
    Client client(shared().url(), {.connect_for = patience()});
    const ticketing_key key = {"k", 1};
    ticketing_call *call;
    CHECK(ticketing_begin_acquire(client.get(), &key, 1, nullptr, &call, nullptr) == TICKETING_OK);
    CHECK(ticketing_call_wait(call, patience().count(), nullptr, nullptr) == TICKETING_OK);
    CHECK(standard_error_of([&] { client.close(); }).empty());
    CHECK(shared().count("tickets") == 0);
    ticketing_ticket *ticket = nullptr;
    CHECK(ticketing_call_wait(call, 0, &ticket, nullptr) == TICKETING_CLOSED && ticket == nullptr);
    ticketing_call_free(call);
}

TEST(the_second_timed_wait_after_a_release_or_hand_over_throws)
{
    Client client(shared().url(), {.connect_for = patience()});
    Ticket released = client.acquire("a"), handed = client.acquire("b");
    CHECK(!released.wait_lost(0ms));
    released.release();
    client.adopt(handed.hand_over()).release();
    for (const Ticket *ticket : {&released, &handed}) {
        CHECK(!ticket->wait_lost(patience()));
        CHECK(status_of([&] { ticket->wait_lost(1ms); }) == TICKETING_NOT_HELD);
        CHECK(!ticket->wait_lost(ticketing::forever));
    }
}
