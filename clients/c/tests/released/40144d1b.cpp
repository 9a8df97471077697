// Commit 40144d1b added no names, but changed how a wait times out.
// This program must keep working unchanged.
#include "../check.h"

#include <ticketing.hpp>

int main()
{
    auto holder = ticketing::Client::lazy({}, {});
    auto ticket = holder.acquire("40144d1b/job");
    ticketing::AcquireOptions brief;
    brief.wait_timeout = std::chrono::milliseconds(50);
    bool has_timed_out = false;
    try {
        auto second = holder.acquire("40144d1b/job", brief);
    } catch (const ticketing::Error &error) {
        has_timed_out = error.is_timeout();
    }
    CHECK(has_timed_out);
    return 0;
}
