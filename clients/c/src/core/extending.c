/* Extends leases and hands tickets over to other clients. */
#include "core.h"

static ticketing_error check_held(struct tk_ticket *ticket, int64_t now_ns)
{
    if (tk_mark_lost_if_expired(ticket, now_ns))
        return tk_lost_error(ticket);
    if (ticket->state != TK_HELD)
        return tk_error(TICKETING_NOT_HELD, "the ticket for %s was %s", tk_quote(ticket->keys).text,
                        ticket->state == TK_HANDED_OVER ? "handed over" : "released");
    return (ticketing_error){.status = TICKETING_OK};
}

static void issue_extend(struct tk_ticket *ticket, struct tk_request *request, int64_t now_ns)
{
    ticket->extending = request;
    tk_list_remove(&request->node);
    tk_issue(ticket->core, request, now_ns);
}

static struct tk_request *new_extend(struct tk_ticket *ticket, uint32_t lease_ms, struct tk_call *call, int64_t now_ns)
{
    struct tk_request *request = tk_request_new(TICKETING_OP_EXTEND, call, now_ns);
    request->ticket = tk_ticket_ref(ticket);
    request->keys = tk_keys_ref(ticket->keys);
    request->token = ticket->entry.key;
    request->lease_ms = lease_ms;
    tk_set_reply_timeout(ticket->core, request);
    return request;
}

/*
 * Starts a caller-initiated lease extension. If an extend request is already in flight, the new
 * request is queued behind it.
 */
void tk_extend(struct tk_ticket *ticket, uint32_t lease_ms, struct tk_call *call, int64_t now_ns)
{
    ticketing_error error = check_held(ticket, now_ns);
    if (error.status != TICKETING_OK) {
        tk_call_complete(ticket->core, call, nullptr, &error);
        return;
    }
    struct tk_request *request = new_extend(ticket, lease_ms, call, now_ns);
    if (ticket->extending)
        tk_list_append(&ticket->deferred, &request->node);
    else
        issue_extend(ticket, request, now_ns);
}

void tk_send_extend(struct tk_ticket *ticket, uint32_t lease_ms, enum tk_purpose purpose, int64_t now_ns)
{
    struct tk_request *request = new_extend(ticket, lease_ms, nullptr, now_ns);
    request->purpose = purpose;
    issue_extend(ticket, request, now_ns);
}

void tk_send_auto_extend(struct tk_ticket *ticket, int64_t now_ns)
{
    if (ticket->state == TK_HELD)
        tk_count_lateness(ticket, now_ns);
    ticket->extend_ns = TK_NEVER;
    if (ticket->state == TK_CONFIRMING)
        tk_send_extend(ticket, ticket->lease_ms, TK_FOR_CONFIRMING, now_ns);
    else
        tk_send_extend(ticket, ticket->auto_extend ? ticket->lease_ms : TICKETING_LEASE_MS_MIN, TK_FOR_RENEWAL, now_ns);
}

/* Resumes the work that was deferred while an extend request was in flight. */
static void send_next_deferred(struct tk_ticket *ticket, int64_t now_ns)
{
    struct tk_core *core = ticket->core;
    while (ticket->extending == nullptr && !tk_list_is_empty(&ticket->deferred)) {
        struct tk_request *request = TK_CONTAINER(ticket->deferred.next, struct tk_request, node);
        ticketing_error error = check_held(ticket, now_ns);
        if (tk_list_is_empty(&ticket->deferred))
            break; /* The ticket was just lost, which failed all queued extends. */
        if (error.status == TICKETING_OK) {
            issue_extend(ticket, request, now_ns);
        } else {
            tk_settle(core, request, nullptr, &error);
            tk_request_free(core, request);
        }
    }
    tk_ticket_schedule_deadline(ticket);
}

/* Handles an X (extended) reply, which confirms that the ticket is still held. */
void tk_on_extended(struct tk_request *request, uint32_t lease_ms, int64_t now_ns)
{
    struct tk_ticket *ticket = request->ticket;
    struct tk_core *core = ticket->core;
    if (ticket->extending == request)
        ticket->extending = nullptr;
    if (request->is_settled) {
        send_next_deferred(ticket, now_ns);
        return;
    }
    if (ticket->state == TK_CONFIRMING) {
        tk_update_expiry(ticket, request->queued_ns, lease_ms);
        tk_settle(core, request, nullptr, nullptr);
        tk_ticket_deliver(ticket, now_ns);
        return;
    }
    if (tk_mark_lost_if_expired(ticket, now_ns)) {
        ticketing_error error = tk_lost_error(ticket);
        tk_settle(core, request, nullptr, &error);
        return;
    }
    if (ticket->state == TK_HELD) {
        tk_update_expiry(ticket, request->queued_ns, lease_ms);
        tk_notify(core,
                  (ticketing_event){.kind = TICKETING_EVENT_EXTENDED,
                                    .token = ticket->entry.key,
                                    .duration_ms = tk_later(0, ticket->expires_ns - now_ns) / TK_NS_PER_MS},
                  ticket->keys);
    }
    tk_settle(core, request, nullptr, nullptr);
    send_next_deferred(ticket, now_ns);
}

/*
 * Handles an N (not held) reply to an extend request, which means that the ticket no longer exists.
 */
void tk_extend_on_not_held(struct tk_request *request, int64_t now_ns)
{
    struct tk_ticket *ticket = request->ticket;
    if (ticket->extending == request)
        ticket->extending = nullptr;
    if (request->is_settled) {
        send_next_deferred(ticket, now_ns);
        return;
    }
    if (ticket->state == TK_HELD || ticket->state == TK_CONFIRMING) {
        ticket->is_gone_on_server = true;
        tk_mark_lost(ticket, TICKETING_LOST_NOT_HELD);
    }
    ticketing_error error = ticket->state == TK_LOST ? tk_lost_error(ticket)
                                                     : tk_error(TICKETING_NOT_HELD, "the ticket for %s was released",
                                                                tk_quote(ticket->keys).text);
    tk_settle(ticket->core, request, nullptr, &error);
}

/*
 * Called when an extend request has failed but the ticket may still be held. Schedules a retry if
 * necessary.
 */
void tk_extend_on_failed(struct tk_request *request, const ticketing_error *error, int64_t now_ns)
{
    struct tk_ticket *ticket = request->ticket;
    bool is_needed = ticket->auto_extend || request->purpose != TK_FOR_CALLER;
    tk_settle(ticket->core, request, nullptr, error);
    if (ticket->extending == request) {
        ticket->extending = nullptr;
        if (is_needed && (ticket->state == TK_HELD || ticket->state == TK_CONFIRMING))
            ticket->extend_ns = now_ns + TICKETING_CLIENT_EXTEND_RETRY_MS * TK_NS_PER_MS;
    }
    send_next_deferred(ticket, now_ns);
}

/*
 * Stops managing the ticket so that another client can adopt it. If an extend request is in flight,
 * the client does not wait for the reply or resend the request.
 */
ticketing_status tk_hand_over(struct tk_ticket *ticket, char *reference, int64_t now_ns, ticketing_error *error)
{
    *error = check_held(ticket, now_ns);
    if (error->status != TICKETING_OK)
        return error->status;
    ticketing_error handed_over =
        tk_error(TICKETING_NOT_HELD, "the ticket for %s was handed over", tk_quote(ticket->keys).text);
    tk_ticket_remove(ticket, TK_HANDED_OVER);
    tk_fail_extends(ticket, &handed_over);
    tk_format_reference(ticket->entry.key, &ticket->keys->sent[0], reference);
    return TICKETING_OK;
}
