// Commit e37a5199 added no names, but changed how a client closes.
// This program must keep working unchanged.
#include "../check.h"

#include <ticketing.hpp>

int main()
{
    auto holder = ticketing::Client::lazy({}, {});
    auto next = ticketing::Client::lazy({}, {});
    auto ticket = holder.acquire("e37a5199/job");
    CHECK(!next.try_acquire("e37a5199/job"));
    holder.close();
    CHECK(next.try_acquire("e37a5199/job").has_value());
    return 0;
}
