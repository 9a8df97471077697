#include "core.h"

#include <stdlib.h>

struct tk_ticket *tk_ticket_ref(struct tk_ticket *ticket)
{
    ticket->references++;
    return ticket;
}

void tk_ticket_unref(struct tk_ticket *ticket)
{
    if (--ticket->references > 0)
        return;
    struct tk_core *core = ticket->core;
    if (!tk_list_is_empty(&ticket->loss_calls)) {
        ticketing_error error = tk_error(TICKETING_CLOSED, "the ticket was freed");
        tk_calls_complete(core, &ticket->loss_calls, &error);
    }
    tk_table_remove(&core->tickets, &ticket->entry);
    tk_alarm_clear(&core->deadlines, &ticket->alarm);
    tk_keys_unref(ticket->keys);
    free(ticket->release_error);
    free(ticket);
}

ticketing_error tk_lost_error(const struct tk_ticket *ticket)
{
    static const char *const reasons[] = {"expired",  "lease_over", "operator",   "other_client",
                                          "not_held", "expired",    "taken_over", "closed"};
    ticketing_error error =
        tk_error(TICKETING_LOST, "the ticket for %s with token %llu is lost (%s)%s", tk_quote(ticket->keys).text,
                 (unsigned long long)ticket->entry.key, reasons[ticket->reason], tk_expiry_cause_text(ticket).text);
    error.reason = ticket->reason ? ticket->reason : TICKETING_LOST_EXPIRED;
    return error;
}

static bool is_held(const struct tk_ticket *ticket)
{
    return ticket->state == TK_HELD || ticket->state == TK_CONFIRMING;
}

static int by_token(const void *one, const void *other)
{
    uint64_t a = (*(struct tk_ticket *const *)one)->entry.key, b = (*(struct tk_ticket *const *)other)->entry.key;
    return (a > b) - (a < b);
}

struct tk_ticket **tk_tickets_in_order(struct tk_core *core, size_t *count)
{
    struct tk_ticket **tickets = tk_allocate((core->tickets.count + 1) * sizeof *tickets);
    *count = 0;
    for (size_t i = 0; i < core->tickets.size; i++) {
        for (struct tk_entry *entry = core->tickets.buckets[i]; entry; entry = entry->next) {
            struct tk_ticket *ticket = TK_CONTAINER(entry, struct tk_ticket, entry);
            if (is_held(ticket))
                tickets[(*count)++] = tk_ticket_ref(ticket);
        }
    }
    qsort(tickets, *count, sizeof *tickets, by_token);
    return tickets;
}

void tk_tickets_free(struct tk_ticket **tickets, size_t count)
{
    for (size_t i = 0; i < count; i++)
        tk_ticket_unref(tickets[i]);
    free(tickets);
}

/* Ticket creation. */

/*
 * Creates the ticket for an acquire or adopt request. Until the ticket is delivered to the caller,
 * it owns the request.
 */
static struct tk_ticket *add_ticket(struct tk_core *core, uint64_t token, struct tk_request *request, int64_t now_ns)
{
    struct tk_ticket *ticket = tk_allocate(sizeof *ticket);
    ticket->core = core;
    ticket->entry.key = token;
    ticket->keys = tk_keys_ref(request->keys);
    ticket->lease_ms = request->lease_ms;
    ticket->auto_extend = request->auto_extend;
    ticket->acquire_id = request->entry.key;
    ticket->acquire = request;
    ticket->granted_ns = now_ns;
    ticket->failed_rounds_before = core->failed_rounds;
    ticket->extend_ns = TK_NEVER;
    tk_list_init(&ticket->deferred);
    tk_list_init(&ticket->unreleased);
    tk_list_init(&ticket->release_calls);
    tk_list_init(&ticket->loss_calls);
    tk_table_add(&core->tickets, &ticket->entry);
    request->ticket = tk_ticket_ref(ticket);
    return ticket;
}

struct tk_ticket *tk_ticket_inherit(struct tk_core *core, const struct tk_ticket *parents)
{
    struct tk_ticket *ticket = tk_allocate(sizeof *ticket);
    ticket->core = core;
    ticket->entry.key = parents->entry.key;
    ticket->keys = tk_keys_ref(parents->keys);
    ticket->state = parents->state;
    ticket->reason = parents->reason;
    ticket->cause = parents->cause;
    ticket->late_ns = parents->late_ns;
    ticket->is_inherited = true;
    ticket->expires_ns = parents->expires_ns;
    ticket->extend_ns = TK_NEVER;
    tk_list_init(&ticket->deferred);
    tk_list_init(&ticket->unreleased);
    tk_list_init(&ticket->release_calls);
    tk_list_init(&ticket->loss_calls);
    tk_ticket_schedule_deadline(ticket);
    return tk_ticket_ref(ticket);
}

/*
 * Returns the safety margin needed to cover clock drift over the given duration. The result is
 * rounded up.
 */
static int64_t margin_of(int64_t sum_ns) { return (sum_ns * TICKETING_CLIENT_EXPIRY_MARGIN_PER_MILLE + 999) / 1000; }

/*
 * Handles an A (granted) reply when the caller is still waiting for the ticket. Takes ownership of
 * the acquire request.
 */
void tk_on_granted(struct tk_core *core, struct tk_request *request, uint64_t token, uint32_t waited_ms, int64_t now_ns)
{
    struct tk_ticket *ticket = add_ticket(core, token, request, now_ns);
    int64_t lease_ns = ticket->lease_ms * TK_NS_PER_MS, waited_ns = waited_ms * TK_NS_PER_MS;
    int64_t margin_ns = margin_of(waited_ns + lease_ns);
    if (margin_ns * TICKETING_CLIENT_LONG_WAIT_DIVISOR > lease_ns) {
        tk_send_extend(ticket, ticket->lease_ms, TK_FOR_CONFIRMING, now_ns);
        tk_alarm_set(&core->deadlines, &request->alarm, TK_OWNER_REQUEST, request->timeout_at_ns);
        return;
    }
    /* A server with a fast clock overstates the wait, but the lease can't begin in the future. */
    int64_t begin_ns = request->queued_ns + waited_ns;
    ticket->expires_ns = tk_earlier(begin_ns - margin_ns, now_ns - margin_of(lease_ns)) + lease_ns;
    if (ticket->auto_extend)
        ticket->extend_ns = tk_earlier(begin_ns, now_ns) + lease_ns / TICKETING_CLIENT_EXTEND_DIVISOR;
    tk_ticket_deliver(ticket, now_ns);
}

/* Handles an X (extended) reply to an adopt request. Takes ownership of the request. */
void tk_on_adopted(struct tk_core *core, struct tk_request *request, uint32_t lease_ms, int64_t now_ns)
{
    struct tk_entry *known = tk_table_find(&core->tickets, request->token);
    if (known && is_held(TK_CONTAINER(known, struct tk_ticket, entry))) {
        ticketing_error error =
            tk_error(TICKETING_NOT_HELD, "this client already holds token %llu", (unsigned long long)request->token);
        tk_settle(core, request, nullptr, &error);
        tk_request_free(core, request);
        return;
    }
    struct tk_ticket *ticket = add_ticket(core, request->token, request, now_ns);
    tk_update_expiry(ticket, request->queued_ns, lease_ms);
    tk_ticket_deliver(ticket, now_ns);
}

/*
 * Delivers the ticket to the waiting call. Afterwards, that call may hold the only reference to the
 * ticket.
 */
void tk_ticket_deliver(struct tk_ticket *ticket, int64_t now_ns)
{
    struct tk_core *core = ticket->core;
    struct tk_request *request = ticket->acquire;
    ticket->acquire = nullptr;
    if (now_ns >= ticket->expires_ns) {
        ticket->reason = TICKETING_LOST_EXPIRED;
        ticket->cause = TK_CAUSE_LATE_GRANT;
        tk_ticket_remove(ticket, TK_LOST);
        ticketing_error error = tk_lost_error(ticket);
        tk_settle(core, request, nullptr, &error);
    } else {
        ticket->state = TK_HELD;
        core->renewed_tickets += ticket->auto_extend;
        ticket->granted_ns = now_ns;
        tk_ticket_schedule_deadline(ticket);
        tk_notify(core,
                  (ticketing_event){.kind = TICKETING_EVENT_GRANTED,
                                    .token = ticket->entry.key,
                                    .duration_ms = (now_ns - request->called_ns) / TK_NS_PER_MS},
                  ticket->keys);
        tk_settle(core, request, ticket, nullptr);
    }
    tk_request_free(core, request);
}

/* Deadlines. */

void tk_ticket_schedule_deadline(struct tk_ticket *ticket)
{
    int64_t due_ns = ticket->state == TK_HELD ? ticket->expires_ns : TK_NEVER;
    if (ticket->extending == nullptr)
        due_ns = tk_earlier(due_ns, ticket->extend_ns);
    if (ticket->alarm.place == 0 || ticket->alarm.due_ns != due_ns)
        tk_alarm_set(&ticket->core->deadlines, &ticket->alarm, TK_OWNER_TICKET, due_ns);
}

/* Called when a ticket needs renewing or has expired. */
void tk_ticket_on_deadline(struct tk_ticket *ticket, int64_t now_ns)
{
    tk_ticket_ref(ticket);
    if (!tk_mark_lost_if_expired(ticket, now_ns)) {
        if (now_ns >= ticket->extend_ns && ticket->extending == nullptr)
            tk_send_auto_extend(ticket, now_ns);
        tk_ticket_schedule_deadline(ticket);
    }
    tk_ticket_unref(ticket);
}

bool tk_mark_lost_if_expired(struct tk_ticket *ticket, int64_t now_ns)
{
    if (ticket->state == TK_HELD && now_ns >= ticket->expires_ns) {
        tk_find_expiry_cause(ticket, now_ns);
        tk_mark_lost(ticket, TICKETING_LOST_EXPIRED);
    }
    return ticket->state == TK_LOST;
}

void tk_update_expiry(struct tk_ticket *ticket, int64_t queued_ns, uint32_t lease_ms)
{
    int64_t left_ns = lease_ms * TK_NS_PER_MS;
    ticket->expires_ns = tk_later(ticket->expires_ns, queued_ns + left_ns - margin_of(left_ns));
    ticket->extend_ns = TK_NEVER;
    ticket->late_ns = 0;
    ticket->failed_rounds_before = ticket->core->failed_rounds;
    if (ticket->auto_extend)
        ticket->extend_ns = queued_ns + ticket->lease_ms * TK_NS_PER_MS / TICKETING_CLIENT_EXTEND_DIVISOR;
}

/*
 * After a reconnect, sends an extend request for each held ticket, in token order. Skips tickets
 * that already have an extend request in flight.
 */
void tk_revalidate_tickets(struct tk_core *core, int64_t now_ns)
{
    size_t count;
    struct tk_ticket **tickets = tk_tickets_in_order(core, &count);
    for (size_t i = 0; i < count; i++) {
        if (!tk_mark_lost_if_expired(tickets[i], now_ns) && tickets[i]->extending == nullptr) {
            tk_send_auto_extend(tickets[i], now_ns);
            tk_ticket_schedule_deadline(tickets[i]);
        }
    }
    tk_tickets_free(tickets, count);
}

/* Lost tickets. */

/* Handles the server's notice that it has dropped a ticket. Unknown tokens are ignored. */
void tk_on_dropped(struct tk_core *core, uint64_t token, ticketing_lost_reason reason, int64_t now_ns)
{
    struct tk_entry *entry = tk_table_find(&core->tickets, token);
    if (entry == nullptr)
        return;
    struct tk_ticket *ticket = tk_ticket_ref(TK_CONTAINER(entry, struct tk_ticket, entry));
    ticket->is_gone_on_server = true;
    if (reason == TICKETING_LOST_LEASE_OVER && ticket->state == TK_HELD)
        tk_find_expiry_cause(ticket, now_ns);
    if (is_held(ticket))
        tk_mark_lost(ticket, reason);
    else
        tk_table_remove(&core->tickets, &ticket->entry);
    tk_ticket_unref(ticket);
}

/* Marks the ticket as lost. Each call waiting on the ticket is notified exactly once. */
void tk_mark_lost(struct tk_ticket *ticket, ticketing_lost_reason reason)
{
    struct tk_core *core = ticket->core;
    struct tk_request *acquire = ticket->acquire;
    ticket->reason = reason;
    ticketing_error error = tk_lost_error(ticket);
    if (acquire == nullptr) {
        if (reason != TICKETING_LOST_CLOSED) /* The program closed the client, so it needs no warning. */
            tk_log(core, TICKETING_LOG_WARNING, "%s", error.text);
        tk_notify(core, (ticketing_event){.kind = TICKETING_EVENT_LOST, .token = ticket->entry.key, .reason = reason},
                  ticket->keys);
    }
    tk_ticket_remove(ticket, TK_LOST);
    tk_fail_extends(ticket, &error);
    if (acquire) {
        ticket->acquire = nullptr;
        tk_settle(core, acquire, nullptr, &error);
        tk_request_free(core, acquire);
    }
}

/* Fails any pending extend calls once a ticket is no longer held. */
void tk_fail_extends(struct tk_ticket *ticket, const ticketing_error *error)
{
    struct tk_core *core = ticket->core;
    struct tk_request *extending = ticket->extending;
    ticket->extending = nullptr;
    if (extending) {
        tk_settle(core, extending, nullptr, error);
        tk_withdraw(core, extending);
    }
    tk_fail_deferred(ticket, error);
}

/* Fails the extends that are queued behind the one in flight. */
void tk_fail_deferred(struct tk_ticket *ticket, const ticketing_error *error)
{
    struct tk_core *core = ticket->core;
    while (!tk_list_is_empty(&ticket->deferred)) {
        struct tk_request *request = TK_CONTAINER(ticket->deferred.next, struct tk_request, node);
        tk_settle(core, request, nullptr, error);
        tk_request_free(core, request);
    }
}

/* Completes the calls that wait for the loss of a ticket that is no longer held. */
static void complete_loss_calls(struct tk_ticket *ticket)
{
    static const ticketing_error not_held = {.status = TICKETING_NOT_HELD,
                                             .text = "the ticket was released or handed over"};
    tk_calls_complete(ticket->core, &ticket->loss_calls, ticket->state == TK_LOST ? nullptr : &not_held);
}

/*
 * Marks the ticket as no longer held. A ticket that has expired according to the client's clock
 * stays in the table until the program frees it. This is because the server may still send a
 * "dropped" notification for that ticket.
 */
void tk_ticket_remove(struct tk_ticket *ticket, enum tk_ticket_state state)
{
    struct tk_core *core = ticket->core;
    core->renewed_tickets -= ticket->state == TK_HELD && ticket->auto_extend;
    ticket->state = state;
    if (state != TK_LOST || ticket->reason != TICKETING_LOST_EXPIRED)
        tk_table_remove(&core->tickets, &ticket->entry);
    ticket->extend_ns = TK_NEVER;
    tk_alarm_clear(&core->deadlines, &ticket->alarm);
    complete_loss_calls(ticket);
}

/*
 * Marks all tickets as lost when the client shuts down. If `released_later` is true, the client can
 * still send release requests for them afterwards.
 */
void tk_mark_all_lost(struct tk_core *core, ticketing_lost_reason reason, bool released_later)
{
    for (size_t i = 0; i < core->tickets.size && !released_later; i++)
        for (struct tk_entry *entry = core->tickets.buckets[i]; entry; entry = entry->next)
            TK_CONTAINER(entry, struct tk_ticket, entry)->is_gone_on_server = true;
    size_t count;
    struct tk_ticket **tickets = tk_tickets_in_order(core, &count);
    for (size_t i = 0; i < count; i++)
        tk_mark_lost(tickets[i], reason);
    tk_tickets_free(tickets, count);
}

/* Makes `call` wait until the ticket is lost, released or handed over. */
void tk_wait_lost(struct tk_ticket *ticket, struct tk_call *call, int64_t now_ns)
{
    tk_list_append(&ticket->loss_calls, &call->node);
    if (tk_mark_lost_if_expired(ticket, now_ns) || ticket->state != TK_HELD)
        complete_loss_calls(ticket);
}
