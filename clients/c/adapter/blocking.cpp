// The harness commands that use the blocking API.
#include "commands.hpp"

#include <fstream>
#include <sys/wait.h>
#include <unistd.h>

using std::chrono::milliseconds;

namespace
{

void count_in_file(const std::string &path, std::uint64_t token)
{
    long number = 0;
    std::ifstream(path) >> number; // An empty file counts as 0.
    std::ofstream(path) << number + 1;
    std::ofstream(path + ".tokens", std::ios::app) << token << "\n";
}

} // namespace

Answer Adapter::open(const Fields &fields)
{
    auto made = std::make_shared<Client>(false);
    made->open(fields);
    std::lock_guard guard(lock_);
    clients_[fields.text("as", "c")] = made;
    opened_.push_back(made);
    return {};
}

ticketing::Ticket Adapter::acquire(const Fields &fields)
{
    ticketing::Client &client = this->client(fields)->cpp();
    ticketing::AcquireOptions options = acquire_options(fields);
    if (fields.number("try") == 0)
        return fields.has("keys") ? client.acquire_set(fields.list("keys"), options)
                                  : client.acquire(fields.text("key"), options);
    auto found = fields.has("keys") ? client.try_acquire_set(fields.list("keys"), options)
                                    : client.try_acquire(fields.text("key"), options);
    if (!found)
        throw ticketing::Error(TICKETING_HELD, "held");
    return std::move(*found);
}

Answer Adapter::scope(const Fields &fields)
{
    ticketing::AcquireOptions options = acquire_options(fields);
    ticketing::Client &client = this->client(fields)->cpp();
    bool has_ended = false;
    if (fields.number("try"))
        options.wait_timeout = std::chrono::nanoseconds(0);
    auto body = [&](ticketing::Ticket &ticket) {
        Ticket shared(&ticket, [](ticketing::Ticket *) {}); // The scope owns it.
        keep(fields, shared);
        std::this_thread::sleep_for(milliseconds(fields.number("hold_ms")));
        has_ended = true;
        std::lock_guard guard(lock_);
        tickets_.erase(fields.text("as", "t"));
        if (fields.number("raise"))
            throw BodyFailed();
    };
    try {
        fields.has("keys") ? client.with_set(fields.list("keys"), body, options)
                           : client.with_ticket(fields.text("key"), body, options);
    } catch (const ticketing::Error &error) {
        Answer answer = err(error);
        return has_ended ? answer.with("body", "done") : answer;
    }
    return Answer().with("body", "done");
}

Answer Adapter::contend(const Fields &fields)
{
    ticketing_client *client = this->client(fields)->native();
    ticketing_acquire_options options = acquire_options(fields).native();
    for (std::uint64_t i = 0; i < fields.number("times"); i++) {
        ticketing_ticket *ticket;
        ticketing_error error;
        ticketing_status status = ticketing_acquire(client, fields.text("key").c_str(), &options, &ticket, &error);
        if (status == TICKETING_OK) {
            count_in_file(fields.text("file"), ticketing_ticket_token(ticket));
            status = ticketing_release(ticket, &error);
            ticketing_ticket_free(ticket);
        }
        if (status != TICKETING_OK)
            return to_answer(status, error);
    }
    return {};
}

// Forks a child process that tries to use the inherited client and ticket. The child exits without
// running the parent's exit handlers.
Answer Adapter::fork_child(const Fields &fields)
{
    ticketing_client *inherited = client(fields)->native();
    Ticket theirs = ticket(fields);
    std::string key = fields.text("key");
    ticketing_status results[2] = {TICKETING_OK, TICKETING_OK};
    int ends[2];
    if (pipe(ends) != 0)
        return failed("no pipe");
    pid_t child = fork();
    if (child == 0) {
        ticketing_acquire_options options = TICKETING_ACQUIRE_OPTIONS;
        ticketing_ticket *own = nullptr;
        options.lease_ms = 10000;
        results[0] = ticketing_release(theirs->get(), nullptr);
        results[1] = ticketing_acquire(inherited, key.c_str(), &options, &own, nullptr);
        if (results[1] == TICKETING_OK)
            results[1] = ticketing_release(own, nullptr);
        ticketing_close(inherited);
        _exit(write(ends[1], results, sizeof results) == sizeof results ? 0 : 1);
    }
    close(ends[1]);
    ssize_t got = read(ends[0], results, sizeof results);
    close(ends[0]);
    waitpid(child, nullptr, 0);
    if (got != sizeof results)
        return failed("the child died");
    return Answer().with("child", ticketing_status_name(results[1])).with("ticket", ticketing_status_name(results[0]));
}

// Runs a harness command synchronously. This handles both blocking API calls and commands that
// return immediately.
Answer Adapter::blocking(const std::string &verb, const Fields &fields)
{
    if (verb == "open")
        return open(fields);
    if (verb == "acquire")
        return keep(fields, std::make_shared<ticketing::Ticket>(acquire(fields)));
    if (verb == "adopt")
        return keep(fields, std::make_shared<ticketing::Ticket>(
                                client(fields)->cpp().adopt(fields.text("reference"), acquire_options(fields))));
    if (verb == "scope")
        return scope(fields);
    if (verb == "contend")
        return contend(fields);
    if (verb == "fork")
        return fork_child(fields);
    if (verb == "inspect")
        return describe(client(fields)->cpp().inspect(fields.text("key")));
    if (verb == "events")
        return Answer().with("events", client(fields)->events());
    if (verb == "ping" || verb == "close") {
        verb == "ping" ? client(fields)->cpp().ping() : client(fields)->cpp().close();
        return {};
    }
    Ticket ticket = this->ticket(fields);
    if (verb == "ticket")
        return show(ticket);
    if (verb == "hand_over")
        return Answer().with("reference", ticket->hand_over());
    if (verb == "wait_lost")
        return ticket->wait_lost(milliseconds(fields.number("timeout_ms", 30000))) ? Answer() : err("pending");
    if (verb == "forget") {
        std::lock_guard guard(lock_);
        tickets_.erase(fields.text("ticket", "t")); // Dropping the last reference releases the ticket.
        return {};
    }
    if (verb == "release") {
        ticket->release();
        return {};
    }
    ticket->extend(acquire_options(fields).lease.value_or(ticket->lease()));
    return Answer().with("remaining_ms", static_cast<std::uint64_t>(ticket->remaining().count()));
}
