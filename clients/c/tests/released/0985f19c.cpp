// This program uses what 0985f19c added to the API. It must keep compiling and passing unchanged.
#include "../check.h"

#include <chrono>
#include <ticketing.hpp>

int main()
{
    constexpr std::chrono::nanoseconds unlimited = ticketing::forever;
    ticketing::Options options;
    options.connect_for = unlimited;
    options.reply_timeout = unlimited;
    auto client = ticketing::Client::lazy({}, options);
    ticketing::AcquireOptions patient;
    patient.wait_timeout = unlimited;
    auto ticket = client.acquire("0985f19c/job", patient);
    ticket.check();
    CHECK(!ticket.lost());
    return 0;
}
