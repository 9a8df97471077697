// Tests cancellers, and clients that connect on first use.
#include "server.hpp"

#include <csignal>
#include <thread>
#include <unistd.h>

static AcquireOptions cancellable(const ticketing::Canceller &canceller) { return {.canceller = &canceller}; }

// The first thread does the I/O, and the second waits for it. Each has its own canceller.
TEST(another_thread_cancels_an_acquire)
{
    Client client(shared().url(), shared().patient_options());
    Ticket held = client.acquire("k", fixed_lease(1h));
    ticketing::Canceller cancellers[] = {client.canceller(), client.canceller()};
    auto acquire = [&](int at) {
        CHECK(status_of([&] { return client.acquire("k", cancellable(cancellers[at])); }) == TICKETING_CANCELLED);
    };
    std::thread threads[2];
    for (int at : {0, 1}) {
        threads[at] = std::thread(acquire, at);
        eventually("the thread waits", [&] { return shared().count("waiters") == at + 1; });
    }
    for (int at : {1, 0}) {
        cancellers[at].cancel();
        threads[at].join();
        eventually("the waiter is gone", [&] { return shared().count("waiters") == at; });
    }
    held.release();
    acquire(0); // The key is free, but the canceller stays cancelled.
    shared().expect_empty();
}

TEST(a_signal_handler_cancels_an_acquire)
{
    Client client(shared().url(), shared().patient_options());
    Ticket held = client.acquire("k", fixed_lease(1h));
    ticketing::Canceller canceller = client.canceller();
    static const ticketing::Canceller *for_handler;
    for_handler = &canceller;
    std::signal(SIGUSR1, [](int) { for_handler->cancel(); });
    std::thread killer([] {
        eventually("the call waits", [] { return shared().count("waiters") == 1; });
        kill(getpid(), SIGUSR1);
    });
    CHECK(status_of([&] { return client.acquire("k", cancellable(canceller)); }) == TICKETING_CANCELLED);
    killer.join();
    std::signal(SIGUSR1, SIG_DFL);
    held.release();
    shared().expect_empty();
}

TEST(a_canceller_is_rejected_for_another_client_for_adopt_and_as_a_default)
{
    Client client = Client::lazy(shared().url()), other = Client::lazy(shared().url());
    ticketing::Canceller canceller = other.canceller();
    ticketing::Options options{.acquire = cancellable(canceller)};
    CHECK(message_contains(error_of([&] { return client.acquire("k", cancellable(canceller)); }), "another client"));
    CHECK(message_contains(error_of([&] { return other.adopt("1:k", cancellable(canceller)); }), "canceller"));
    CHECK(message_contains(error_of([&] { Client::lazy(shared().url(), options); }), "canceller"));
}

// REQ-CONNECT-LAZY
TEST(a_client_can_be_created_before_its_server)
{
    Folder folder;
    Client client = Client::lazy("ticketing+unix://" + folder / "socket");
    CHECK(ticketing_descriptor(client.get()) == -1);
    AcquireOptions brief{.wait_timeout = unit()};
    CHECK(message_contains(error_of([&] { return client.acquire("k", brief); }), "is a server running there?"));
    Server server({"--listen", "unix:" + folder / "socket"});
    client.acquire("k").release();
    CHECK(status_of([] { Client::lazy("http://host"); }) == TICKETING_INVALID_ARGUMENT);
}
