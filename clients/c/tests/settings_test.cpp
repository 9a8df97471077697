// Tests URLs and secrets as people write them.
#include "server.hpp"

#include <filesystem>

// REQ-URL-SPACE
TEST(white_space_around_a_url_is_ignored)
{
    std::string url = " " + shared().url() + " , 127.0.0.1:" + shared().port() + "\r\n";
    Client(url, shared().patient_options()).ping();
    setenv("TICKETING_URL", url.c_str(), 1);
    Client({}, shared().patient_options()).ping();
    unsetenv("TICKETING_URL");
    CHECK(!message_contains(error_of([] { Client client("ticketing://a b"); }), "IPv6"));
    CHECK(message_contains(error_of([] { Client client("ticketing://::1"); }), "IPv6"));
}

// REQ-URL-SECRET REQ-URL-SECRETFILE REQ-URL-EMPTY REQ-ERROR-NOSECRET REQ-ERROR-PASSWORD
TEST(the_secret_comes_from_the_option_the_variable_or_the_file)
{
    Folder folder;
    folder.run("printf 'new a-long-enough-secret\\nold another-long-secret\\n' > secrets");
    Server server({"--secret-file", folder / "secrets"});
    auto failure = [&] { return error_of([&] { Client client(server.url()); }); };
    CHECK(message_contains(failure(), "no secret is set"));
    setenv("TICKETING_SECRET", "", 1);
    setenv("TICKETING_SECRET_FILE", (folder / "secrets\n").c_str(), 1);
    CHECK(failure().status() == TICKETING_OK);
    setenv("TICKETING_SECRET_FILE", (folder / "none").c_str(), 1);
    CHECK(failure().status() == TICKETING_INVALID_ARGUMENT && message_contains(failure(), folder / "none"));
    setenv("TICKETING_SECRET", "a-long-enough-secret ", 1);
    CHECK(failure().status() == TICKETING_AUTH && !message_contains(failure(), "no secret") &&
          !message_contains(failure(), "enough"));
    ticketing::Options options{.secret = "another-long-secret"};
    Client(server.url(), options).ping();
    unsetenv("TICKETING_SECRET");
    unsetenv("TICKETING_SECRET_FILE");
}

// REQ-URL-SECRETAGAIN REQ-URL-SECRETLAST
TEST(a_secret_file_is_read_for_each_connection)
{
    Folder folder;
    folder.run("echo the-first-long-secret | tee mine > servers");
    Server server({"--secret-file", folder / "servers", "--listen", "unix:" + folder / "socket"});
    int warnings = 0;
    ticketing::Options options;
    options.on_log = [&](ticketing_log_level level, const char *) { warnings += level == TICKETING_LOG_WARNING; };
    std::filesystem::path before = std::filesystem::current_path();
    std::filesystem::current_path(folder / ".");
    setenv("TICKETING_SECRET_FILE", "mine", 1);
    Client client(server.url(), options);
    unsetenv("TICKETING_SECRET_FILE");
    std::filesystem::current_path(before);
    auto reconnect_after = [&](const char *change) {
        folder.run(change);
        drop_connection(client);
        client.ping();
    };
    reconnect_after("echo the-second-long-secret > mine"); // The server doesn't know it yet.
    CHECK(warnings == 0);
    server.kill_it();
    folder.run("cp mine servers");
    server.start();
    client.ping();
    warnings = 0;
    for (const char *change : {"rm mine", ": > mine", "rm mine && mkfifo mine"})
        reconnect_after(change);
    CHECK(warnings == 1);
}

TEST(every_timeout_can_be_unlimited)
{
    ticketing::Options options;
    options.connect_for = options.reply_timeout = ticketing::forever;
    options.acquire.wait_timeout = std::chrono::nanoseconds::max();
    Client(shared().url(), options).acquire("k").release();
}

// In practice, seconds::max() becomes -1s when the caller's code converts it to nanoseconds.
TEST(a_timeout_that_has_overflowed_is_explained)
{
    auto explains = [](const ticketing::Error &error) {
        return error.status() == TICKETING_INVALID_ARGUMENT && message_contains(error, "-1000 ms") &&
               message_contains(error, "seconds::max()") && message_contains(error, "ticketing::forever");
    };
    Client client = Client::lazy(shared().url());
    CHECK(explains(error_of([&] { return client.acquire("k", {{}, -1s}); })));
    for (auto field : {&ticketing::Options::connect_for, &ticketing::Options::reply_timeout}) {
        ticketing::Options options;
        options.*field = -1s;
        CHECK(explains(error_of([&] { Client::lazy(shared().url(), options); })));
    }
    CHECK(message_contains(error_of([&] { return client.acquire("k", fixed_lease(-1s)); }), "seconds::max()"));
    CHECK(status_of([&] { return client.acquire("k", {{}, -1ns}); }) == TICKETING_INVALID_ARGUMENT);
}

// REQ-URL-PREFIXVARIABLE
TEST(a_prefix_variable_that_differs_is_warned_of)
{
    ticketing::Options options;
    auto written = [&](const char *variable, const char *prefix) {
        setenv("TICKETING_KEY_PREFIX", variable, 1);
        options.key_prefix = prefix;
        std::string text = standard_error_of([&] { Client::lazy("ticketing://127.0.0.1:1", options); });
        unsetenv("TICKETING_KEY_PREFIX");
        return text;
    };
    const std::string warning = "TICKETING_KEY_PREFIX is \"staging/\", but this client's key prefix is \"a\"; the"
                                " client doesn't read that variable, so pass its value as key_prefix";
    CHECK(written("staging/", "a") == "ticketing: " + warning + "\n");
    CHECK(written("staging/", "staging/").empty() && written("", "staging/").empty());
    CHECK(written("staging/", "").empty());
    CHECK(written("a\n", "a").contains("is \"a\\x0a\", but this client's key prefix is \"a\""));
    std::vector<std::string> logged;
    options.on_log = [&](ticketing_log_level level, const char *line) {
        if (level == TICKETING_LOG_WARNING)
            logged.emplace_back(line);
    };
    CHECK(written("staging/", "a").empty() && logged == std::vector{warning});
}

// REQ-BYTES-CUTNAME
TEST(a_chosen_name_that_is_cut_is_warned_of)
{
    auto written = [](const ticketing::Options &options) {
        return standard_error_of([&] { Client::lazy("ticketing://127.0.0.1:1", options); });
    };
    const std::string longest(64 - std::string_view(";c/" TICKETING_VERSION).size(), 'n');
    const std::string warning = "ticketing: the name \"" + longest + "_\" is too long, so others see it as \"" +
                                longest.substr(3) + "…\"; use at most " + std::to_string(longest.size()) + " bytes\n";
    CHECK(written({.name = longest + "\n"}) == warning);
    CHECK(written({.name = longest}).empty() && written({.name = longest + "n", .label = "label"}).empty());
    setenv("TICKETING_NAME", (longest + "_").c_str(), 1);
    std::string from_variable = written({});
    unsetenv("TICKETING_NAME");
    CHECK(from_variable == warning);
}

// The clients are lazy, so a client that wrongly accepts its settings still dials nothing.
TEST(settings_that_would_be_dropped_are_refused)
{
    setenv("TICKETING_URL", "ticketing://127.0.0.1:1", 1);
    CHECK(status_of([] { Client::lazy(""); }) == TICKETING_INVALID_ARGUMENT);
    unsetenv("TICKETING_URL");
    setenv("TICKETING_KEY_PREFIX", "staging/", 1);
    ticketing::Error unprefixed = error_of([] { Client::lazy("ticketing://127.0.0.1:1"); });
    unsetenv("TICKETING_KEY_PREFIX");
    CHECK(message_contains(unprefixed, "or an empty key_prefix to use none"));
    ticketing::Options options{.tls_key = "client.key"};
    CHECK(message_contains(error_of([&] { Client::lazy("ticketing://127.0.0.1:1", options); }), "ticketings://"));
    CHECK(message_contains(error_of([&] { Client::lazy("ticketings://127.0.0.1:1", options); }), "tls_cert"));
}
