#include "core.h"

#include <stdlib.h>

bool tk_is_acquire(const struct tk_request *request)
{
    return request->op == TICKETING_OP_ACQUIRE || request->op == TICKETING_OP_ACQUIRE_SET ||
           request->op == TICKETING_OP_ACQUIRE_LIMITED;
}

bool tk_is_cleanup(const struct tk_request *request)
{
    return request->op == TICKETING_OP_RELEASE || request->op == TICKETING_OP_CANCEL;
}

struct tk_request *tk_request_new(uint8_t op, struct tk_call *call, int64_t now_ns)
{
    struct tk_request *request = tk_allocate(sizeof *request);
    tk_list_init(&request->node);
    request->op = op;
    request->call = call;
    request->called_ns = now_ns;
    request->timeout_at_ns = request->warn_ns = TK_NEVER;
    if (call)
        call->request = request;
    return request;
}

static void remove_pending(struct tk_core *core, struct tk_request *request)
{
    if (request->is_pending) {
        if (core->unsent == &request->node)
            core->unsent = request->node.next;
        tk_table_remove(&core->requests, &request->entry);
        request->is_pending = false;
        core->pending_cleanups -= tk_is_cleanup(request);
    }
    tk_list_remove(&request->node);
}

void tk_request_free(struct tk_core *core, struct tk_request *request)
{
    struct tk_ticket *ticket = request->ticket;
    remove_pending(core, request);
    tk_alarm_clear(&core->deadlines, &request->alarm);
    if (request->call)
        request->call->request = nullptr;
    tk_keys_unref(request->keys);
    free(request);
    if (ticket)
        tk_ticket_unref(ticket);
}

/* Assigns an id to a request and queues it, to be sent as soon as the connection is ready. */
void tk_issue(struct tk_core *core, struct tk_request *request, int64_t now_ns)
{
    request->entry.key = ++core->last_id;
    request->is_pending = true;
    core->pending_cleanups += tk_is_cleanup(request);
    tk_table_add(&core->requests, &request->entry);
    tk_list_append(&core->pending, &request->node);
    if (core->unsent == &core->pending)
        core->unsent = &request->node;
    request->queued_ns = now_ns;
    tk_link_start(&core->link, now_ns);
}

/* Discards abandoned requests after a disconnect, because their replies can no longer arrive. */
void tk_drop_abandoned(struct tk_core *core)
{
    for (struct tk_list *node = core->pending.next, *next; node != &core->pending; node = next) {
        struct tk_request *request = TK_CONTAINER(node, struct tk_request, node);
        next = node->next;
        if (request->is_settled && !tk_is_cleanup(request))
            tk_request_free(core, request);
    }
}

struct tk_request *tk_find_pending(struct tk_core *core, uint64_t id, const char *ops)
{
    struct tk_entry *entry = tk_table_find(&core->requests, id);
    struct tk_request *request = entry ? TK_CONTAINER(entry, struct tk_request, entry) : nullptr;
    return request && request->sent_serial == core->link.serial && strchr(ops, request->op) ? request : nullptr;
}

struct tk_request *tk_take_pending(struct tk_core *core, uint64_t id, const char *ops)
{
    struct tk_request *request = tk_find_pending(core, id, ops);
    if (request) {
        remove_pending(core, request);
        core->link.has_replied = true;
        tk_alarm_clear(&core->deadlines, &request->alarm);
    }
    return request;
}

/* Delivers a request's result to its caller. Does nothing if the request already has a result. */
void tk_settle(struct tk_core *core, struct tk_request *request, struct tk_ticket *ticket, const ticketing_error *error)
{
    if (request->is_settled)
        return;
    request->is_settled = true;
    if (request->backlog)
        tk_long_wait_ended(core, request);
    tk_alarm_clear(&core->deadlines, &request->alarm);
    tk_call_complete(core, request->call, ticket, error);
    request->call = nullptr;
}

/*
 * Returns whether any release or cancel request is still queued. Stale requests are discarded
 * first. A request is stale once its ticket or waiter is certain to have expired on the server.
 */
bool tk_has_pending_cleanup(struct tk_core *core, int64_t now_ns)
{
    for (struct tk_list *node = core->pending.next, *next; node != &core->pending; node = next) {
        struct tk_request *request = TK_CONTAINER(node, struct tk_request, node);
        int64_t for_ms = tk_later(request->lease_ms, TICKETING_CLIENT_AUTH_RETRY_FOR_MS_MIN);
        int64_t until_ns = request->called_ns + for_ms * TK_NS_PER_MS;
        if (request->ticket) /* It may have been extended by more than its lease. */
            until_ns = tk_later(until_ns, request->ticket->expires_ns);
        next = node->next;
        if (now_ns < until_ns)
            continue;
        if (request->op == TICKETING_OP_RELEASE && !request->is_settled) /* A stall has postponed its timeout. */
            tk_complete_release(request, &core->round_failure, now_ns);
        tk_request_free(core, request);
    }
    return !tk_list_is_empty(&core->pending);
}

/* Discards an abandoned request, unless the server may still reply to it on this connection. */
void tk_withdraw(struct tk_core *core, struct tk_request *request)
{
    if (request->send_count == 0 || request->sent_serial != core->link.serial || !tk_is_ready(core))
        tk_request_free(core, request);
}
