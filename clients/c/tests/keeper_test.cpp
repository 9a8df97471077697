// REQ-PASSIVE-FIXED: tests the renewal thread with signals, hooks, forks and plug-ins. The slow set runs
// these tests under ThreadSanitizer too.
#include "resolver.hpp"
#include "server.hpp"
#include "stuck_look_up.hpp"
#include "tls.hpp"

#include <atomic>
#include <csignal>
#include <thread>
#include <unistd.h>

using std::this_thread::sleep_for;

// REQ-FORK-TICKETS. The forks fall on different points of the thread's reconnects.
TEST(parent_and_children_renew_their_own_tickets_over_tls)
{
    Client client(tls().server->url(), tls().options());
    Ticket parents = client.acquire("parent", renewed_lease(1h));
    for (int round = 0; round < 30; round++) {
        if (round % 10 == 0) {
            client.ping();
            drop_connection(client);
        }
        sleep_for(30ms);
        in_a_child([&] {
            CHECK(status_of([&] { parents.release(); }) == TICKETING_CLOSED);
            AcquireOptions options = renewed_lease(short_lease());
            options.auto_extend = !HAS_THREAD_SANITIZER; // It allows no new thread in the child of several threads.
            Ticket own = client.acquire("child", options);
            if (round == 0 && *options.auto_extend)
                sleep_for(short_lease() * 6 / 5);
            own.release();
            client.close();
        });
    }
    parents.release();
}

TEST(a_plugin_can_be_unloaded)
{
    const std::string host = "TICKETING_URL='" + shared().url() + "' '" PLUGIN_HOST "' '" PLUGIN "' ";
    CHECK(std::system((host + "closes").c_str()) == 0);
    shared().expect_empty();
#if IS_SHARED // The shared library stays loaded, so it may even be left with a running thread.
    CHECK(std::system(("ASAN_OPTIONS=detect_leaks=0 " + host + "leaves").c_str()) == 0);
    shared().replace();
#endif
}

TEST(the_thread_takes_no_signal)
{
    Client client(shared().url(), shared().patient_options());
    Ticket ticket = client.acquire("k");
    sigset_t signals;
    sigemptyset(&signals);
    sigaddset(&signals, SIGUSR1);
    pthread_sigmask(SIG_BLOCK, &signals, nullptr);
    kill(getpid(), SIGUSR1); // This ends the process if any thread accepts it.
    sleep_for(3 * unit());
    const timespec no_wait = {};
    CHECK(sigtimedwait(&signals, nullptr, &no_wait) == SIGUSR1);
    pthread_sigmask(SIG_UNBLOCK, &signals, nullptr);
    ticket.release();
}

// REQ-HOST-APART
TEST(events_wait_for_the_programs_next_call_but_do_not_pile_up)
{
    std::atomic<int> renewals{0};
    ticketing::Options options = shared().patient_options();
    options.on_event = [&](const ticketing_event &event) { renewals += event.kind == TICKETING_EVENT_EXTENDED; };
    Client client(shared().url(), options);
    std::vector<Ticket> tickets;
    for (int i = 0; i < 500; i++)
        tickets.push_back(client.acquire(std::to_string(i), renewed_lease(short_lease())));
    renewals = 0;
    sleep_for(2 * short_lease()); // Each ticket is renewed five or six times.
    CHECK(renewals == 0);
    client.ping();
    CHECK(renewals >= 1000 && renewals < 2000);
    for (Ticket &ticket : tickets)
        ticket.release();
}

// REQ-SHUT-ENDS REQ-SHUT-OFFLINE
TEST(closing_releases_while_the_thread_is_in_a_look_up)
{
    NewThreads threads;
    addresses = {"127.0.0.1"};
    std::optional<Client> client(std::in_place, "ticketing://nodes.test:" + shared().port(),
                                 shared().patient_options());
    std::optional<Ticket> ticket = client->acquire("k", renewed_lease(1h));
    static std::optional<StuckLookUp> look_up; // It must outlive the thread, which nobody joins.
    look_up.emplace(*client);
    client.reset();
    ticket.reset();
    shared().expect_empty();
    look_up->answer();
    eventually("the thread ends", [&] { return threads.count() == 0; });
}

// The pauses are about as long as the thread lingers, so that it starts and ends beside the callers.
TEST(callers_race_with_the_start_and_the_end_of_the_thread)
{
    shared(); // A server ends with the thread that started it, so this thread must do that.
    NewThreads threads;
    run_in_threads(20, [](int at) {
        Client client(shared().url(), shared().patient_options());
        for (int round = 0; round < 10; round++) {
            client.acquire("race" + std::to_string(at)).release();
            sleep_for(90ms + at * 6ms + round * 1ms);
        }
    });
    eventually("all threads end", [&] { return threads.count() == 0; });
    shared().expect_empty();
}
