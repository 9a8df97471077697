// Runs the code that people copy from the README and the examples.
#include "server.hpp"

// The README's event loop is a part of this example.
TEST(the_event_loop_example_runs)
{
    Folder folder;
    folder.run("TICKETING_URL='" + shared().url() + "' '" EVENT_LOOP "' > output");
    folder.run("test $(sort -u output | grep -c '^I hold converter with token [1-9]') = 5");
    shared().expect_empty();
}

// Two jobs get the key, one waits, and the server refuses the others.
TEST(the_event_loop_example_leaves_no_ticket_after_a_failure)
{
    Server server({"--max-waiters-per-key", "1"});
    Folder().run("TICKETING_URL='" + server.url() + "' '" EVENT_LOOP "'; test $? = 1");
    CHECK(Client(server.url(), server.patient_options()).inspect("converter").holder_count == 0);
}

TEST(the_readmes_try_acquire_holds_the_key_in_its_block)
{
    Client client(shared().url(), shared().patient_options());
    bool was_held = false;
    auto build_report = [&](auto...) { was_held = client.inspect("report").holder_count == 1; };
#include "readme_try_acquire.inc"
    CHECK(was_held);
    CHECK(client.inspect("report").holder_count == 0);
}

// The first example, in which a test can run code where the example prints, and so holds its lock.
static std::function<void()> while_holding;
#define main quickstart
#define printf(...) while_holding()
#include "../examples/quickstart.c"
#undef printf
#undef main

TEST(the_first_example_fails_if_its_lock_is_lost)
{
    Server server;
    setenv("TICKETING_URL", server.url().c_str(), 1);
    while_holding = [] {};
    CHECK(quickstart() == 0);
    while_holding = [&] { server.replace(); };
    int exit_code = 0;
    std::string written = standard_error_of([&] { exit_code = quickstart(); });
    unsetenv("TICKETING_URL");
    CHECK(exit_code == 1 && written.contains("is lost"));
}
