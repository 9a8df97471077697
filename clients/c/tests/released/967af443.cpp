// Commit 967af443 added no names, but changed how a repeated release ends.
// This program must keep working unchanged.
#include "../check.h"

#include <ticketing.hpp>

int main()
{
    const char *key = "967af443/job";
    ticketing::Client first;
    ticketing::Client next;
    auto released = first.acquire(key);
    released.release();
    auto held = next.acquire(key);
    first.close();
    released.release();
    CHECK(!released.lost());
    CHECK(!ticketing::Client().try_acquire(key));
    held.release();
    return 0;
}
