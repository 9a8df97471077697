// Asks whether a server ended a wait, which commit ff24fa34 added.
// This program must keep working unchanged.
#include "../check.h"

#include <ticketing.hpp>

const char *const key = "ff24fa34/job";

void expect_timeout_in_c(const char *url, bool ended_by_server)
{
    ticketing_client *client;
    CHECK(ticketing_client_new(url, nullptr, &client, nullptr) == TICKETING_OK);
    ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS;
    options.wait_ms = 2000;
    ticketing_ticket *none;
    ticketing_error error;
    CHECK(ticketing_acquire(client, key, &options, &none, &error) == TICKETING_TIMEOUT);
    CHECK(ticketing_error_ended_by_server(&error) == ended_by_server);
    ticketing_client_free(client);
}

bool is_skipped(ticketing::Client client)
{
    ticketing::AcquireOptions options;
    options.wait_timeout = std::chrono::seconds(2);
    try {
        client.acquire(key, options).release();
        return false;
    } catch (const ticketing::Error &error) {
        return error.ended_by_server();
    }
}

int main()
{
    ticketing::Client holder;
    auto held = holder.acquire(key);
    expect_timeout_in_c(nullptr, true);
    CHECK(is_skipped(ticketing::Client()));
    held.release();

    const char *missing = "ticketing+unix:///nonexistent/ff24fa34";
    expect_timeout_in_c(missing, false);
    CHECK(!is_skipped(ticketing::Client::lazy(missing, {})));
    return 0;
}
