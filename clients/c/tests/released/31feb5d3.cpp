// 31feb5d3 added no names, but lets an exit handler use a client that was created after it. This file
// must keep compiling and passing unchanged.
#include "../check.h"

#include <cstdlib>
#include <optional>
#include <ticketing.hpp>

using ticketing::Client;

static std::optional<Client> client;

static void clean_up()
{
    auto ticket = client->acquire("at exit");
    CHECK(client->inspect("at exit").holders.at(0).token == ticket.token());
}

int main()
{
    CHECK(std::atexit(clean_up) == 0);
    client.emplace(Client::lazy({}, {std::nullopt, "old program", "31feb5d3/"}));
    return 0;
}
