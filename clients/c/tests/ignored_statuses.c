/* The program would go on without the lock after any of these calls has failed. The compiler must warn of all nine. */
#include <ticketing.h>

void ignore(ticketing_client *client, ticketing_key key, ticketing_ticket **ticket)
{
    ticketing_acquire(client, "k", nullptr, ticket, nullptr);
    ticketing_try_acquire(client, "k", nullptr, ticket, nullptr);
    ticketing_acquire_set(client, &key, 1, nullptr, ticket, nullptr);
    ticketing_try_acquire_set(client, &key, 1, nullptr, ticket, nullptr);
    ticketing_acquire_cancellable(client, &key, 1, nullptr, nullptr, ticket, nullptr);
    ticketing_acquire_limited(client, "k", 2, nullptr, ticket, nullptr);
    ticketing_try_acquire_limited(client, "k", 2, nullptr, ticket, nullptr);
    ticketing_acquire_limited_cancellable(client, key, 2, nullptr, nullptr, ticket, nullptr);
    ticketing_adopt(client, "1:k", nullptr, ticket, nullptr);
}
