// Each call drops its ticket, which releases the key at once. The compiler must warn of all five.
#include <ticketing.hpp>

void discard(ticketing::Client &client)
{
    client.acquire("k");
    client.acquire_set({"k"});
    client.try_acquire("k");
    client.try_acquire_set({"k"});
    client.adopt("1:k");
}
