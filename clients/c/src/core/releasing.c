#include "core.h"

#include <stdlib.h>

static void fail_deferred(struct tk_ticket *ticket)
{
    /*
     * Don't fail an extend request that is already in flight. It reaches the server before the
     * release and will get its own reply.
     */
    ticketing_error error = tk_error(TICKETING_NOT_HELD, "the ticket for %s was released", tk_quote(ticket->keys).text);
    tk_fail_deferred(ticket, &error);
}

bool tk_is_unreleased(const struct tk_ticket *ticket) { return !tk_list_is_empty(&ticket->unreleased); }

void tk_stop_awaiting_release(struct tk_ticket *ticket)
{
    if (!tk_is_unreleased(ticket))
        return;
    tk_list_remove(&ticket->unreleased);
    tk_ticket_unref(ticket);
}

static void send_release(struct tk_ticket *ticket, int64_t now_ns)
{
    struct tk_core *core = ticket->core;
    if (ticket->state == TK_LOST) {
        tk_table_remove(&core->tickets, &ticket->entry);
        ticket->release_error = tk_allocate(sizeof *ticket->release_error);
        *ticket->release_error = tk_lost_error(ticket);
    } else {
        tk_ticket_remove(ticket, TK_RELEASING);
        if (!tk_list_is_empty(&ticket->deferred))
            fail_deferred(ticket);
    }
    struct tk_request *request = tk_request_new(TICKETING_OP_RELEASE, nullptr, now_ns);
    request->ticket = tk_ticket_ref(ticket);
    request->keys = tk_keys_ref(ticket->keys);
    request->lease_ms = ticket->lease_ms;
    request->token = ticket->entry.key;
    request->timeout_at_ns =
        tk_later(ticket->expires_ns, now_ns + TICKETING_CLIENT_RELEASE_BOUND_MS_MIN * TK_NS_PER_MS);
    request->timeout_at_ns = tk_earlier(request->timeout_at_ns, now_ns + core->settings->reply_timeout_ns);
    ticket->release_sent = true;
    tk_stop_awaiting_release(ticket);
    tk_alarm_set(&core->deadlines, &request->alarm, TK_OWNER_REQUEST, request->timeout_at_ns);
    tk_issue(core, request, now_ns);
}

/* Releases the ticket. Repeated calls get the same result as the first. */
void tk_release(struct tk_ticket *ticket, struct tk_call *call, int64_t now_ns)
{
    struct tk_core *core = ticket->core;
    ticketing_error error = {.status = TICKETING_OK};
    bool is_lost = tk_mark_lost_if_expired(ticket, now_ns);
    if (ticket->release_completed) {
        if (ticket->release_error)
            error = *ticket->release_error;
    } else if (!ticket->release_sent && is_lost && ticket->is_gone_on_server) {
        error = tk_lost_error(ticket);
    } else if (ticket->release_sent || is_lost || ticket->state == TK_HELD || ticket->state == TK_CONFIRMING) {
        if (call)
            tk_list_append(&ticket->release_calls, &call->node);
        if (ticket->release_sent)
            tk_link_start(&core->link, now_ns); /* After an auth error, the link may be idle. */
        else
            send_release(ticket, now_ns);
        return;
    }
    tk_call_complete(core, call, nullptr, error.status ? &error : nullptr);
}

/*
 * Handles an R (released) or N (not held) reply. If the release was resent, an N reply is assumed
 * to mean that an earlier attempt succeeded.
 */
void tk_on_release_reply(struct tk_request *request, bool released, int64_t now_ns)
{
    struct tk_ticket *ticket = request->ticket;
    if (request->is_settled)
        return;
    if (released || request->send_count > 1) {
        tk_complete_release(request, nullptr, now_ns);
        return;
    }
    if (ticket->reason == TICKETING_LOST_NO_REASON)
        ticket->reason = TICKETING_LOST_NOT_HELD;
    ticketing_error error = tk_lost_error(ticket);
    if (ticket->is_freed && ticket->state == TK_RELEASING)
        tk_warn_always(ticket->core, error.text);
    tk_complete_release(request, &error, now_ns);
}

/*
 * Completes all calls that are waiting for this release. A ticket that was already lost stays lost.
 */
void tk_complete_release(struct tk_request *request, const ticketing_error *error, int64_t now_ns)
{
    struct tk_ticket *ticket = request->ticket;
    struct tk_core *core = ticket->core;
    tk_settle(core, request, nullptr, nullptr);
    ticket->release_completed = true;
    if (ticket->release_error == nullptr && error) {
        ticket->release_error = tk_allocate(sizeof *ticket->release_error);
        *ticket->release_error = *error;
    }
    if (ticket->state == TK_RELEASING) {
        ticket->state = TK_RELEASED;
        if (ticket->release_error == nullptr)
            tk_notify(core,
                      (ticketing_event){.kind = TICKETING_EVENT_RELEASED,
                                        .token = ticket->entry.key,
                                        .duration_ms = (now_ns - ticket->granted_ns) / TK_NS_PER_MS},
                      ticket->keys);
    }
    tk_calls_complete(core, &ticket->release_calls, ticket->release_error);
}
