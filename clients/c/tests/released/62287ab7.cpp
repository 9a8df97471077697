// Commit 62287ab7 added no names, but changed how connecting is cancelled.
// This program must keep working unchanged.
#include "../check.h"

#include <ticketing.hpp>

int main()
{
    const char *missing = "ticketing+unix:///nonexistent/62287ab7";
    ticketing_options options = TICKETING_OPTIONS;
    options.connect_for_ms = 60000;
    ticketing_client *abandoned;
    ticketing_call *call;
    CHECK(ticketing_begin_connect(missing, &options, &abandoned, &call, nullptr) == TICKETING_OK);
    CHECK(ticketing_call_wait(call, 200, nullptr, nullptr) == TICKETING_PENDING);
    ticketing_call_cancel(call);
    CHECK(ticketing_call_wait(call, 0, nullptr, nullptr) == TICKETING_CANCELLED);
    ticketing_call_free(call);
    ticketing_client_free(abandoned);

    auto client = ticketing::Client::lazy({}, {});
    client.acquire("62287ab7/job").release();
    return 0;
}
