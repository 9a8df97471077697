/* A plug-in that takes a lock, for plugin_host.c. */
#include "check.h"

#include <ticketing.h>

[[gnu::visibility("default")]] void use_a_lock(bool closes);

void use_a_lock(bool closes)
{
    ticketing_client *client;
    ticketing_ticket *ticket;
    CHECK(ticketing_connect(nullptr, nullptr, &client, nullptr) == TICKETING_OK);
    CHECK(ticketing_acquire(client, "plugin", nullptr, &ticket, nullptr) == TICKETING_OK);
    if (closes) {
        ticketing_ticket_free(ticket);
        ticketing_client_free(client);
    }
}
