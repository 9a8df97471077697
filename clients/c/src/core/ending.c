/* Handles cancellation, timeouts and closing the client. */
#include "core.h"

#include <stdio.h>
#include <stdlib.h>

constexpr int64_t OVERRUN_NS = TICKETING_CLIENT_WAIT_OVERRUN_MS * TK_NS_PER_MS;
constexpr size_t NAMED_TICKETS_MAX = 3;

/*
 * Cancels a call after the caller has stopped waiting for it. If an acquire may have left a waiter or
 * a ticket on the server, queues a cleanup for it.
 */
void tk_core_cancel(struct tk_core *core, struct tk_call *call, int64_t now_ns)
{
    ticketing_error error = tk_error(TICKETING_CANCELLED, "the call was cancelled");
    if (call->is_done)
        return;
    if (call->request) {
        tk_abort_request(core, call->request, &error, now_ns);
    } else if (call == core->opening) {
        tk_abandon_opening(core, &error);
        tk_shut_down(core, "opening the client was cancelled", TICKETING_LOST_CLOSED, now_ns);
    } else {
        tk_call_complete(core, call, nullptr, &error);
    }
}

static void send_cancel(struct tk_core *core, uint64_t acquire_id, uint32_t lease_ms, struct tk_keys *keys,
                        int64_t now_ns)
{
    struct tk_request *request = tk_request_new(TICKETING_OP_CANCEL, nullptr, now_ns);
    request->acquire_id = acquire_id;
    request->lease_ms = lease_ms;
    request->keys = tk_keys_ref(keys);
    tk_issue(core, request, now_ns);
}

/*
 * Fails a request without waiting for its reply, and queues a cleanup if it is an acquire that may
 * have reached a server. May free the request.
 */
void tk_abort_request(struct tk_core *core, struct tk_request *request, const ticketing_error *error, int64_t now_ns)
{
    struct tk_ticket *ticket = request->ticket;
    if (request->op == TICKETING_OP_RELEASE) {
        tk_complete_release(request, error, now_ns);
    } else if (request->op == TICKETING_OP_EXTEND && ticket && ticket->acquire != request) {
        if (!request->is_pending)
            tk_list_remove(&request->node); /* It is queued behind another extend and must not be sent. */
        tk_extend_on_failed(request, error, now_ns);
        tk_withdraw(core, request);
    } else if (ticket) { /* The ticket is being confirmed. */
        tk_settle(core, request, nullptr, error);
        ticket->acquire = nullptr;
        tk_release(ticket, nullptr, now_ns);
        tk_request_free(core, request);
    } else {
        tk_settle(core, request, nullptr, error);
        if (tk_is_acquire(request) && request->send_count > 0 && !request->is_cancelled)
            send_cancel(core, request->entry.key, request->lease_ms, request->keys, now_ns);
        tk_withdraw(core, request);
    }
}

/* Completes the error for a request without a reply, adding the cause if known. */
static ticketing_error with_cause(const struct tk_core *core, ticketing_error what)
{
    const char *why = core->round_has_failed ? core->round_failure.text : "no server could be reached";
    struct tk_address address = tk_format_endpoint(&core->link.endpoint);
    ticketing_error error = tk_error(what.status, "%s (%.900s)", what.text, tk_is_ready(core) ? address.text : why);
    error.system_error = !tk_is_ready(core) && core->round_has_failed ? core->round_failure.system_error : 0;
    return error;
}

/*
 * Times out an acquire request whose deadline has passed. While connected, the client waits
 * slightly longer, so that the server can report the timeout first.
 */
static bool time_out_if_overdue(struct tk_core *core, struct tk_request *request, int64_t now_ns)
{
    int64_t overrun_ns = tk_is_ready(core) ? OVERRUN_NS : 0;
    if (request->timeout_at_ns == TK_NEVER || request->wait_ms == TICKETING_WAIT_MS_TRY ||
        now_ns < request->timeout_at_ns + overrun_ns)
        return false;
    tk_notify(core,
              (ticketing_event){.kind = TICKETING_EVENT_TIMED_OUT,
                                .duration_ms = (now_ns - request->called_ns) / TK_NS_PER_MS},
              request->keys);
    ticketing_error error =
        with_cause(core, tk_error(TICKETING_TIMEOUT, "%s: no server answered", tk_wait_timeout_error(request).text));
    tk_abort_request(core, request, &error, now_ns);
    return true;
}

/*
 * Whether a wait is over, but must not be called an outage before it is cancelled.
 *
 * A server counts the wait from the request's latest copy, so its timeout may not be due yet. Its reply
 * to the cancel proves just as well that it has queued the request (REQ-BOUND-RESENT).
 */
static bool has_overdue_late_copy(const struct tk_core *core, const struct tk_request *request, int64_t now_ns)
{
    if (!tk_is_ready(core) || request->ticket || request->is_cancelled)
        return false;
    bool is_late = request->queued_ns - request->called_ns > TICKETING_CLIENT_LATE_COPY_MS * TK_NS_PER_MS;
    return is_late && now_ns >= request->timeout_at_ns + OVERRUN_NS;
}

void tk_on_request_deadline(struct tk_core *core, struct tk_request *request, int64_t now_ns)
{
    struct tk_alarm *alarm = &request->alarm;
    if (now_ns >= request->warn_ns) {
        request->warn_ns = TK_NEVER;
        if (core->settings->logged)
            tk_long_wait_began(core, request, now_ns);
    }
    if (now_ns < request->timeout_at_ns) {
        tk_alarm_set(&core->deadlines, alarm, TK_OWNER_REQUEST, tk_earlier(request->timeout_at_ns, request->warn_ns));
    } else if (request->op == TICKETING_OP_RELEASE) {
        if (request->ticket->release_error == nullptr)
            tk_log(core, TICKETING_LOG_WARNING, "the release of %s has no answer yet, and stays queued",
                   tk_quote(request->keys).text);
        tk_complete_release(request, nullptr, now_ns);
    } else if (!tk_is_acquire(request) || request->wait_ms == TICKETING_WAIT_MS_TRY) {
        long long timeout_ms = core->settings->reply_timeout_ns / TK_NS_PER_MS;
        ticketing_error error =
            with_cause(core, tk_error(TICKETING_CONNECTION, "no answer within %lld ms", timeout_ms));
        tk_abort_request(core, request, &error, now_ns);
    } else if (has_overdue_late_copy(core, request, now_ns)) {
        request->is_cancelled = true;
        send_cancel(core, request->entry.key, request->lease_ms, request->keys, now_ns);
        tk_alarm_set(&core->deadlines, alarm, TK_OWNER_REQUEST,
                     now_ns + TICKETING_CLIENT_CANCEL_REPLY_MS * TK_NS_PER_MS);
    } else if (!time_out_if_overdue(core, request, now_ns)) {
        tk_alarm_set(&core->deadlines, alarm, TK_OWNER_REQUEST, request->timeout_at_ns + OVERRUN_NS);
    }
}

ticketing_error tk_wait_timeout_error(const struct tk_request *request)
{
    return tk_error(TICKETING_TIMEOUT, "the wait for %s ended after %u ms", tk_quote(request->keys).text,
                    request->wait_ms);
}

/*
 * After a disconnect, ends a wait that only remains for the server to report the timeout. Any other
 * overdue wait is left to its alarm, which allows for stalls.
 */
void tk_end_overrun(struct tk_core *core, struct tk_request *request, int64_t now_ns)
{
    bool awaits_cancel = request->is_cancelled && !request->is_settled;
    if (awaits_cancel || request->alarm.due_ns - OVERRUN_NS == request->timeout_at_ns)
        time_out_if_overdue(core, request, now_ns);
}

/*
 * Handles an authentication failure. All pending calls fail, but release and cancel requests stay
 * queued so that server-side state is still cleaned up.
 */
void tk_on_auth_failure(struct tk_core *core, const ticketing_error *error, int64_t now_ns)
{
    size_t count;
    struct tk_ticket **tickets = tk_tickets_in_order(core, &count);
    for (size_t i = 0; i < count; i++) {
        tk_fail_deferred(tickets[i], error);
        if (tickets[i]->acquire) /* It was granted, but not yet delivered. */
            tk_abort_request(core, tickets[i]->acquire, error, now_ns);
    }
    tk_tickets_free(tickets, count);
    for (struct tk_list *node = core->pending.next, *next; node != &core->pending; node = next) {
        struct tk_request *request = TK_CONTAINER(node, struct tk_request, node);
        next = node->next;
        if (request->op == TICKETING_OP_RELEASE)
            tk_calls_complete(core, &request->ticket->release_calls,
                              request->ticket->release_error ? request->ticket->release_error : error);
        else if (request->op != TICKETING_OP_CANCEL && !request->is_settled)
            tk_abort_request(core, request, error, now_ns);
    }
}

/* A pending acquire request or held ticket that must be cleaned up when the client closes. */
struct cleanup {
    uint64_t acquire_id;
    uint32_t lease_ms;
    struct tk_keys *keys;     /* set for an acquire */
    struct tk_ticket *ticket; /* set for a ticket */
    bool is_left_to_holder;
};

static int by_acquire(const void *one, const void *other)
{
    uint64_t a = ((const struct cleanup *)one)->acquire_id, b = ((const struct cleanup *)other)->acquire_id;
    return (a > b) - (a < b);
}

/* Fails pending calls. Any acquire request that may have reached a server is added to `cleanups`. */
static size_t fail_requests(struct tk_core *core, struct cleanup *cleanups, const ticketing_error *error)
{
    size_t count = 0;
    for (struct tk_list *node = core->pending.next, *next; node != &core->pending; node = next) {
        struct tk_request *request = TK_CONTAINER(node, struct tk_request, node);
        next = node->next;
        if (tk_is_cleanup(request))
            continue;
        if (tk_is_acquire(request) && !request->is_settled && !request->is_cancelled && request->send_count > 0)
            cleanups[count++] = (struct cleanup){
                .acquire_id = request->entry.key, .lease_ms = request->lease_ms, .keys = tk_keys_ref(request->keys)};
        if (request->ticket && request->ticket->extending == request)
            request->ticket->extending = nullptr;
        tk_settle(core, request, nullptr, error);
        tk_withdraw(core, request);
    }
    return count;
}

/*
 * Fails any acquire calls that have received a grant but are still waiting for the server to
 * confirm the lease.
 */
static void fail_confirming(struct tk_core *core, struct tk_ticket **tickets, size_t count,
                            const ticketing_error *error)
{
    for (size_t i = 0; i < count; i++)
        if (tickets[i]->acquire)
            tk_settle(core, tickets[i]->acquire, nullptr, error);
}

/*
 * Called when the client closes. Marks all tickets as lost and fails all pending calls. Then queues
 * a cancel request for each pending acquire and a release request for each ticket that no caller has
 * received, in the order in which the keys were requested. Only the program knows when the work under
 * any other ticket has ended, so such a ticket is released only with `release_on_close`.
 */
static void abort_for_close(struct tk_core *core, int64_t now_ns)
{
    ticketing_error error = tk_error(TICKETING_CLOSED, "the client was closed during the call");
    size_t held, count;
    struct tk_ticket **tickets = tk_tickets_in_order(core, &held);
    struct cleanup *cleanups = tk_allocate((core->requests.count + held + 1) * sizeof *cleanups);
    for (size_t i = 0; i < held; i++) {
        bool is_received = tickets[i]->acquire == nullptr && !tickets[i]->is_uncollected;
        cleanups[i] = (struct cleanup){.acquire_id = tickets[i]->acquire_id,
                                       .ticket = tickets[i],
                                       .is_left_to_holder = is_received && !core->settings->release_on_close};
    }
    fail_confirming(core, tickets, held, &error);
    tk_mark_all_lost(core, TICKETING_LOST_CLOSED, true);
    count = held + fail_requests(core, cleanups + held, &error);
    qsort(cleanups, count, sizeof *cleanups, by_acquire);
    for (size_t i = 0; i < count; i++) {
        if (cleanups[i].is_left_to_holder)
            tk_list_append(&core->unreleased, &tk_ticket_ref(cleanups[i].ticket)->unreleased);
        else if (cleanups[i].ticket)
            tk_release(cleanups[i].ticket, nullptr, now_ns);
        else
            send_cancel(core, cleanups[i].acquire_id, cleanups[i].lease_ms, cleanups[i].keys, now_ns);
        tk_keys_unref(cleanups[i].keys);
    }
    free(cleanups);
    tk_tickets_free(tickets, held);
}

/*
 * Cancels pending requests, lets the holders release their tickets, and shuts down. If a shutdown is
 * already in progress, the call waits for it to finish.
 */
void tk_core_close(struct tk_core *core, struct tk_call *call, int64_t now_ns)
{
    if (core->close_reason[0] && !core->is_closing) {
        tk_call_complete(core, call, nullptr, nullptr);
        return;
    }
    tk_list_append(&core->closing, &call->node);
    if (core->is_closing)
        return;
    snprintf(core->close_reason, sizeof core->close_reason, "the client is closed");
    core->is_closing = true;
    ticketing_error error = tk_error(TICKETING_CLOSED, "%s", core->close_reason);
    if (core->opening)
        tk_abandon_opening(core, &error);
    abort_for_close(core, now_ns);
    core->close_timer = tk_close_timer_begin(now_ns);
    tk_tick_close(core, now_ns);
    tk_finish_close_if_drained(core, now_ns);
    if (core->is_closing)
        tk_link_reconnect_now(&core->link, now_ns);
}

void tk_tick_close(struct tk_core *core, int64_t now_ns)
{
    if (tk_close_timer_tick(&core->close_timer, now_ns))
        tk_alarm_set(&core->deadlines, &core->close_alarm, TK_OWNER_CLOSING, core->close_timer.due_ns);
    else
        tk_finish_close(core, now_ns);
}

void tk_finish_close_if_drained(struct tk_core *core, int64_t now_ns)
{
    if (core->is_closing && core->pending_cleanups == 0 && tk_list_is_empty(&core->unreleased))
        tk_finish_close(core, now_ns);
}

static void warn_of_unreleased(struct tk_core *core)
{
    char names[NAMED_TICKETS_MAX * (sizeof(struct tk_quoted) + 2) + 40] = "", text[sizeof names + 300];
    size_t count = 0, at = 0;
    for (struct tk_list *node = core->unreleased.next; node != &core->unreleased; node = node->next)
        if (++count <= NAMED_TICKETS_MAX)
            at += (size_t)snprintf(names + at, sizeof names - at, "%s%s", count > 1 ? ", " : "",
                                   tk_quote(TK_CONTAINER(node, struct tk_ticket, unreleased)->keys).text);
    if (count > NAMED_TICKETS_MAX)
        snprintf(names + at, sizeof names - at, " and %zu more", count - NAMED_TICKETS_MAX);
    snprintf(text, sizeof text,
             "the client was closed with %zu unreleased %s (%s), whose keys stay locked until their leases end; release"
             " each ticket before you close the client, or turn on release_on_close if no work can still be running",
             count, count == 1 ? "ticket" : "tickets", names);
    tk_warn_always(core, text);
}

void tk_finish_close(struct tk_core *core, int64_t now_ns)
{
    if (!tk_list_is_empty(&core->unreleased))
        warn_of_unreleased(core);
    tk_shut_down(core, "the client is closed", TICKETING_LOST_CLOSED, now_ns);
}

/*
 * Shuts the core down permanently. Pending close calls succeed, and all other pending calls fail.
 */
void tk_shut_down(struct tk_core *core, const char *close_reason, ticketing_lost_reason reason, int64_t now_ns)
{
    snprintf(core->close_reason, sizeof core->close_reason, "%s", close_reason);
    ticketing_error error = tk_error(TICKETING_CLOSED, "%s", close_reason);
    size_t count;
    struct tk_ticket **tickets = tk_tickets_in_order(core, &count);
    fail_confirming(core, tickets, count, &error);
    tk_tickets_free(tickets, count);
    tk_mark_all_lost(core, reason, false);
    while (!tk_list_is_empty(&core->unreleased)) {
        struct tk_ticket *ticket = TK_CONTAINER(core->unreleased.next, struct tk_ticket, unreleased);
        ticket->is_gone_on_server = true;
        tk_stop_awaiting_release(ticket);
    }
    tk_fail_pending(core, &error, now_ns);
    tk_link_close(&core->link);
    tk_alarm_clear(&core->deadlines, &core->close_alarm);
    core->is_closing = false;
    core->is_closed = true;
    tk_calls_complete(core, &core->closing, nullptr);
}

/* Fails all pending requests with `error`. They will not be resent. */
void tk_fail_pending(struct tk_core *core, const ticketing_error *error, int64_t now_ns)
{
    uint64_t last_id = core->last_id;
    while (!tk_list_is_empty(&core->pending)) {
        struct tk_request *request = TK_CONTAINER(core->pending.next, struct tk_request, node);
        if (request->entry.key > last_id)
            return;
        if (request->op == TICKETING_OP_RELEASE && !request->is_settled)
            tk_complete_release(request, error, now_ns);
        else if (request->op == TICKETING_OP_EXTEND && request->ticket)
            tk_extend_on_failed(request, error, now_ns);
        else
            tk_settle(core, request, nullptr, error);
        tk_request_free(core, request);
    }
}
