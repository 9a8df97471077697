/* Dispatches each server reply to the corresponding request or ticket. */
#include "../errors.h"
#include "core.h"

constexpr char ACQUIRES[] = "ASM";
constexpr char ANY[] = "ASMRXCPQ";
static const char unexpected_reply[] = "unexpected reply to a request";

static void end_wait(struct tk_core *core, struct tk_request *request, bool by_server, int64_t now_ns)
{
    ticketing_error error = tk_wait_timeout_error(request);
    if (by_server)
        tk_mark_ended_by_server(&error);
    else
        error = tk_error(TICKETING_TIMEOUT, "%s: no server answered in time", error.text);
    tk_notify(core,
              (ticketing_event){.kind = TICKETING_EVENT_TIMED_OUT,
                                .duration_ms = (now_ns - request->called_ns) / TK_NS_PER_MS},
              request->keys);
    tk_settle(core, request, nullptr, &error);
}

static const char *read_granted(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns)
{
    if (reply->token == 0 || tk_table_find(&core->tickets, reply->token))
        return "an invalid token for a new ticket";
    struct tk_request *request = tk_take_pending(core, reply->id, ACQUIRES);
    if (request == nullptr)
        return unexpected_reply;
    tk_service_on_granted(core, reply->token, request->send_count);
    if (request->is_cancelled && !request->is_settled)
        end_wait(core, request, false, now_ns);
    if (request->is_settled) /* The request was abandoned; its cancel will release the ticket. */
        tk_request_free(core, request);
    else
        tk_on_granted(core, request, reply->token, reply->ms, now_ns);
    return nullptr;
}

static const char *read_timed_out(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns)
{
    struct tk_request *request = tk_take_pending(core, reply->id, ACQUIRES);
    if (request == nullptr)
        return unexpected_reply;
    if (!request->is_settled && request->wait_ms == TICKETING_WAIT_MS_TRY) {
        ticketing_error error =
            tk_error(TICKETING_HELD, "%s is not available: it has a holder, a waiter is ahead, or grants are paused",
                     tk_quote(request->keys).text);
        tk_mark_ended_by_server(&error);
        tk_settle(core, request, nullptr, &error);
    } else if (!request->is_settled) {
        end_wait(core, request, true, now_ns);
    }
    tk_request_free(core, request);
    return nullptr;
}

static const char *read_overloaded(struct tk_core *core, const struct tk_reply *reply)
{
    struct tk_request *request = tk_take_pending(core, reply->id, ACQUIRES);
    if (request == nullptr)
        return unexpected_reply;
    ticketing_error error =
        tk_error(TICKETING_OVERLOADED, "the server has no room for %s now", tk_quote(request->keys).text);
    tk_settle(core, request, nullptr, &error);
    tk_request_free(core, request);
    return nullptr;
}

static const char *read_released(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns)
{
    struct tk_request *request = tk_take_pending(core, reply->id, "R");
    if (request == nullptr)
        return unexpected_reply;
    tk_on_release_reply(request, true, now_ns);
    tk_request_free(core, request);
    return nullptr;
}

static const char *read_not_held(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns)
{
    struct tk_request *request = tk_take_pending(core, reply->id, "RX");
    if (request == nullptr)
        return unexpected_reply;
    if (request->op == TICKETING_OP_RELEASE) {
        tk_on_release_reply(request, false, now_ns);
    } else if (request->purpose == TK_FOR_ADOPTING) {
        ticketing_error error = tk_error(TICKETING_NOT_HELD, "no ticket with token %llu holds %s",
                                         (unsigned long long)request->token, tk_quote(request->keys).text);
        tk_settle(core, request, nullptr, &error);
    } else {
        tk_extend_on_not_held(request, now_ns);
    }
    tk_request_free(core, request);
    return nullptr;
}

static const char *read_extended(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns)
{
    struct tk_request *request = tk_take_pending(core, reply->id, "X");
    if (request == nullptr)
        return unexpected_reply;
    if (request->purpose == TK_FOR_ADOPTING && !request->is_settled) {
        tk_on_adopted(core, request, reply->ms, now_ns);
        return nullptr;
    }
    if (request->purpose != TK_FOR_ADOPTING)
        tk_on_extended(request, reply->ms, now_ns);
    tk_request_free(core, request);
    return nullptr;
}

static const char *read_cancelled(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns)
{
    struct tk_request *request = tk_take_pending(core, reply->id, "C");
    if (request == nullptr)
        return unexpected_reply;
    struct tk_entry *entry = tk_table_find(&core->requests, request->acquire_id);
    if (entry) {
        struct tk_request *acquire = TK_CONTAINER(entry, struct tk_request, entry);
        if (!acquire->is_settled)
            end_wait(core, acquire, true, now_ns);
        tk_request_free(core, acquire);
    }
    tk_request_free(core, request);
    return nullptr;
}

static const char *read_ping(struct tk_core *core, const struct tk_reply *reply)
{
    struct tk_request *request = tk_take_pending(core, reply->id, "P");
    if (request == nullptr)
        return unexpected_reply;
    tk_settle(core, request, nullptr, nullptr);
    tk_request_free(core, request);
    return nullptr;
}

static const char *read_holders(struct tk_core *core, const struct tk_reply *reply)
{
    struct tk_request *request = tk_take_pending(core, reply->id, "Q");
    if (request == nullptr)
        return unexpected_reply;
    if (request->call) {
        request->call->inspection = tk_allocate(sizeof *request->call->inspection);
        tk_parse_holders(reply, request->call->inspection); /* The link has validated it. */
    }
    tk_settle(core, request, nullptr, nullptr);
    tk_request_free(core, request);
    return nullptr;
}

/* If the request is an automatic renewal, says why its ticket is going to expire. */
static void log_refused_renewal(struct tk_core *core, const struct tk_request *request, const char *text)
{
    struct tk_ticket *ticket = request->ticket;
    if (request->op != TICKETING_OP_EXTEND || request->purpose == TK_FOR_CALLER || !ticket || ticket->refusal_logged)
        return;
    ticket->refusal_logged = true;
    tk_log(core, TICKETING_LOG_WARNING, "could not renew the ticket for %s: %s", tk_quote(ticket->keys).text, text);
}

static const char *read_error(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns, bool *must_disconnect)
{
    if (reply->code == TICKETING_WIRE_ERROR_NOT_SERVING) {
        *must_disconnect = tk_find_pending(core, reply->id, ANY) != nullptr; /* It had no effect and is resent. */
        return *must_disconnect ? nullptr : unexpected_reply;
    }
    if (reply->code != TICKETING_WIRE_ERROR_BAD_FRAME && reply->code != TICKETING_WIRE_ERROR_LEASE_TOO_LONG &&
        reply->code != TICKETING_WIRE_ERROR_FORBIDDEN && reply->code != TICKETING_WIRE_ERROR_UPGRADE_PENDING)
        return "a connection error with a request id";
    struct tk_request *request = tk_take_pending(core, reply->id, ANY);
    if (request == nullptr)
        return unexpected_reply;
    char text[400];
    tk_describe_error(reply, text, sizeof text);
    ticketing_error error = tk_error(tk_wire_error_status(reply->code), "%s", text);
    if (reply->code == TICKETING_WIRE_ERROR_FORBIDDEN)
        log_refused_renewal(core, request, text);
    if (request->op == TICKETING_OP_RELEASE && !request->is_settled)
        tk_complete_release(request, &error, now_ns);
    else if (request->op == TICKETING_OP_EXTEND && request->ticket)
        tk_extend_on_failed(request, &error, now_ns);
    else
        tk_settle(core, request, nullptr, &error);
    tk_request_free(core, request);
    *must_disconnect = reply->code == TICKETING_WIRE_ERROR_BAD_FRAME;
    return nullptr;
}

const char *tk_read_reply(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns, bool *must_disconnect)
{
    static const ticketing_lost_reason reasons[] = {
        [TICKETING_DROP_LEASE_OVER] = TICKETING_LOST_LEASE_OVER,
        [TICKETING_DROP_OPERATOR] = TICKETING_LOST_OPERATOR,
        [TICKETING_DROP_OTHER_CLIENT] = TICKETING_LOST_OTHER_CLIENT,
    };
    switch (reply->op) {
    case TICKETING_REPLY_GRANTED:
        return read_granted(core, reply, now_ns);
    case TICKETING_REPLY_TIMED_OUT:
        return read_timed_out(core, reply, now_ns);
    case TICKETING_REPLY_OVERLOADED:
        return read_overloaded(core, reply);
    case TICKETING_REPLY_RELEASED:
        return read_released(core, reply, now_ns);
    case TICKETING_REPLY_NOT_HELD:
        return read_not_held(core, reply, now_ns);
    case TICKETING_REPLY_EXTENDED:
        return read_extended(core, reply, now_ns);
    case TICKETING_REPLY_CANCELLED:
        return read_cancelled(core, reply, now_ns);
    case TICKETING_REPLY_DROPPED:
        tk_on_dropped(core, reply->token, reasons[reply->code], now_ns);
        return nullptr;
    case TICKETING_REPLY_PING:
        return read_ping(core, reply);
    case TICKETING_REPLY_HOLDERS:
        return read_holders(core, reply);
    case TICKETING_REPLY_ERROR:
        return read_error(core, reply, now_ns, must_disconnect);
    }
    return "unexpected frame after the handshake";
}
