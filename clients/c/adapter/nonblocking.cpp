// The harness commands that use the non-blocking API.
#include "commands.hpp"

using std::chrono::milliseconds;

ticketing_status Adapter::begin(const std::string &verb, const Fields &fields, Client &client, Call &call,
                                ticketing_error &error)
{
    ticketing::AcquireOptions wanted = acquire_options(fields);
    const std::string key = fields.text("key");
    if (fields.number("try"))
        wanted.wait_timeout = std::chrono::nanoseconds(0);
    // No C function takes a limit with a set, or with shared. For those, native() throws.
    if (fields.has("key") && wanted.limit.has_value() != wanted.shared) {
        std::int64_t limit = std::exchange(wanted.limit, std::nullopt).value_or(TICKETING_SHARED);
        wanted.shared = false;
        ticketing_acquire_options options = wanted.native();
        return ticketing_begin_acquire_limited(client.native(), {key.data(), key.size()}, limit, &options, &call.native,
                                               &error);
    }
    ticketing_acquire_options options = wanted.native();
    if (verb == "inspect")
        return ticketing_begin_inspect(client.native(), {key.data(), key.size()}, &call.native, &error);
    if (verb == "acquire") {
        std::vector<std::string> given = fields.list(fields.has("keys") ? "keys" : "key");
        std::vector<ticketing_key> keys;
        for (const std::string &one : given)
            keys.push_back({one.data(), one.size()});
        return ticketing_begin_acquire(client.native(), keys.data(), keys.size(), &options, &call.native, &error);
    }
    if (verb == "adopt")
        return ticketing_begin_adopt(client.native(), fields.text("reference").c_str(), &options, &call.native, &error);
    if (verb == "ping")
        return ticketing_begin_ping(client.native(), &call.native, &error);
    if (verb == "close")
        return ticketing_begin_close(client.native(), &call.native);
    Ticket ticket = this->ticket(fields);
    if (verb == "release")
        return ticketing_begin_release(ticket->get(), &call.native);
    if (verb == "wait_lost")
        return ticketing_begin_wait_lost(ticket->get(), &call.native);
    return ticketing_begin_extend(ticket->get(),
                                  fields.has("lease_ms") ? options.lease_ms : ticketing_ticket_lease_ms(ticket->get()),
                                  &call.native, &error);
}

void Adapter::start_async(const std::string &verb, const Fields &fields, const CallPointer &call)
{
    if (verb == "open") {
        auto made = std::make_shared<Client>(true);
        std::weak_ptr<Client> opened = made; // An event loop must not hold the last reference to its client.
        call->finish = [=, this](ticketing_status status, ticketing_ticket *, const ticketing_error &error) {
            std::lock_guard guard(lock_);
            if (status == TICKETING_OK)
                clients_[fields.text("as", "c")] = opened.lock();
            return to_answer(status, error);
        };
        made->begin_open(fields, call);
        if (fields.number("lazy") == 1 && !call->is_done())
            call->end(call->finish(TICKETING_OK, nullptr, {}));
        std::lock_guard guard(lock_);
        opened_.push_back(made);
        if (call->native)
            made->watch(call);
        return;
    }
    bool has_ticket = verb == "release" || verb == "extend" || verb == "wait_lost";
    Client *client = (has_ticket ? find(owners_, fields.text("ticket", "t")) : this->client(fields)).get();
    call->finish = [=, this](ticketing_status status, ticketing_ticket *native, const ticketing_error &error) {
        if (native)
            return keep(fields, std::make_shared<ticketing::Ticket>(native));
        if (verb == "close")
            client->end_loop();
        if (verb == "extend" && status == TICKETING_OK)
            return Answer().with("remaining_ms", static_cast<std::uint64_t>(ticket(fields)->remaining().count()));
        if (verb == "wait_lost" && (status == TICKETING_CANCELLED || status == TICKETING_NOT_HELD))
            return err("pending");
        return to_answer(status, error);
    };
    ticketing_error error;
    try {
        ticketing::detail::check(begin(verb, fields, *client, *call, error), error);
    } catch (const ticketing::Error &refusal) {
        call->end(err(refusal));
        return;
    }
    if (verb == "wait_lost")
        client->cancel_after(call, milliseconds(fields.number("timeout_ms", 30000)));
    if (fields.has("cancel_after_ms"))
        client->cancel_after(call, milliseconds(fields.number("cancel_after_ms")));
    client->watch(call);
}

bool Adapter::is_async(const std::string &verb, const Fields &fields)
{
    if (verb == "open")
        return fields.text("api") == "async";
    if (verb == "release" || verb == "extend" || verb == "wait_lost")
        return find(owners_, fields.text("ticket", "t"))->is_async;
    return (verb == "acquire" || verb == "adopt" || verb == "ping" || verb == "close" || verb == "scope" ||
            verb == "inspect") &&
           client(fields)->is_async;
}
