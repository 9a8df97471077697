#include "bytes.h"
#include "wire.h"

#include <stdio.h>

#define OF_OP(letter, lowest, highest)                                                                                 \
    case letter:                                                                                                       \
        low = lowest, high = highest;                                                                                  \
        break;

int tk_frame_size(const uint8_t *data, size_t size, char *why, size_t why_size)
{
    int low = 0, high = 0;
    if (size == 0)
        return 0;
    switch (data[0]) {
        TICKETING_SERVER_BODY_BYTES(OF_OP)
    default:
        snprintf(why, why_size, "op 0x%02x is unknown", data[0]);
        return -1;
    }
    if (size < TICKETING_HEADER_BYTES)
        return 0;
    int length = (int)tk_get(data + 1, 2);
    if (length < low || length > high) {
        snprintf(why, why_size, "a body of %d bytes, but %c needs %d to %d", length, data[0], low, high);
        return -1;
    }
    return TICKETING_HEADER_BYTES + length;
}

static void parse_welcome(struct tk_reply *reply, const uint8_t *body)
{
    reply->code = body[0];
    reply->keepalive_s = (uint16_t)tk_get(body + 1, 2);
    reply->fingerprint = body + 3;
    reply->proof = reply->fingerprint + TICKETING_FINGERPRINT_BYTES;
}

struct tk_reply tk_parse_reply(const uint8_t *frame)
{
    struct tk_reply reply = {.op = frame[0]};
    const uint8_t *body = frame + TICKETING_HEADER_BYTES, *end = body + tk_get(frame + 1, 2);
    switch (reply.op) {
    case TICKETING_REPLY_WELCOME:
        parse_welcome(&reply, body);
        reply.tail = reply.proof + TICKETING_PROOF_BYTES;
        break;
    case TICKETING_REPLY_LEADER:
        reply.tail = body;
        break;
    case TICKETING_REPLY_DROPPED:
        reply.token = tk_get(body, 8);
        reply.code = body[8];
        break;
    case TICKETING_REPLY_ERROR:
        reply.id = tk_get(body, 8);
        reply.code = body[8];
        reply.tail = body + 9;
        break;
    case TICKETING_REPLY_GRANTED:
        reply.id = tk_get(body, 8);
        reply.token = tk_get(body + 8, 8);
        reply.ms = (uint32_t)tk_get(body + 16, 4);
        break;
    case TICKETING_REPLY_EXTENDED:
        reply.id = tk_get(body, 8);
        reply.ms = (uint32_t)tk_get(body + 8, 4);
        break;
    case TICKETING_REPLY_HOLDERS:
        reply.id = tk_get(body, 8);
        reply.holders = (uint32_t)tk_get(body + 8, 4);
        reply.waiters = (uint32_t)tk_get(body + 12, 4);
        reply.ms = (uint32_t)tk_get(body + 16, 4);
        reply.tail = body + 20;
        break;
    default:
        reply.id = tk_get(body, 8);
    }
    reply.tail_size = reply.tail ? (size_t)(end - reply.tail) : 0;
    return reply;
}

static_assert(TICKETING_LISTED_MAX == TICKETING_INSPECT_HOLDERS_MAX &&
                  TICKETING_LABEL_BYTES > TICKETING_LABEL_BYTES_MAX,
              "the public structs must hold every holders frame");

const char *tk_parse_holders(const struct tk_reply *reply, ticketing_inspection *inspection)
{
    constexpr int FIXED_BYTES = 15; /* the token, the limit, the time left and the label's length */
    *inspection = (ticketing_inspection){
        .holder_count = reply->holders, .waiter_count = reply->waiters, .paused_for_ms = reply->ms};
    for (const uint8_t *at = reply->tail, *end = at + reply->tail_size; at < end;) {
        if (inspection->listed == TICKETING_LISTED_MAX)
            return "the list of holders is too long";
        if (end - at < FIXED_BYTES || end - at < FIXED_BYTES + at[FIXED_BYTES - 1])
            return "the list of holders is cut off";
        const char *label = (const char *)at + FIXED_BYTES;
        size_t size = at[FIXED_BYTES - 1];
        int64_t limit = (int64_t)tk_get(at + 8, 2);
        if (limit == 0)
            return "a holder has a limit of 0";
        if (!tk_is_label(label, size))
            return "a holder has an invalid label";
        ticketing_holder *holder = &inspection->holders[inspection->listed++];
        holder->token = tk_get(at, 8);
        holder->shared = limit == TICKETING_HOLDER_LIMIT_SHARED;
        holder->limit = holder->shared ? 0 : limit;
        holder->remaining_ms = (int64_t)tk_get(at + 10, 4);
        memcpy(holder->label, label, size);
        const char *last = strrchr(holder->label, ';');
        memcpy(holder->name, label, last ? (size_t)(last - holder->label) : size);
        at += FIXED_BYTES + size;
    }
    return nullptr;
}

const char *tk_reply_fault(const struct tk_reply *reply)
{
    switch (reply->op) {
    case TICKETING_REPLY_WELCOME:
        if (reply->code > TICKETING_ROLE_UNKNOWN)
            return "an unknown role";
        if (reply->keepalive_s < TICKETING_KEEPALIVE_S_MIN || reply->keepalive_s > TICKETING_KEEPALIVE_S_MAX)
            return "a keepalive_s out of bounds";
        return nullptr;
    case TICKETING_REPLY_DROPPED:
        return reply->code < TICKETING_DROP_LEASE_OVER || reply->code > TICKETING_DROP_OTHER_CLIENT
                   ? "an unknown drop reason"
                   : nullptr;
    case TICKETING_REPLY_ERROR:
        return tk_wire_error_name(reply->code) ? nullptr : "an unknown error code";
    case TICKETING_REPLY_HOLDERS:
        return tk_parse_holders(reply, &(ticketing_inspection){});
    }
    return nullptr;
}

size_t tk_request_frame(const struct tk_request_fields *request, uint8_t *frame)
{
    uint8_t *at = frame + TICKETING_HEADER_BYTES;
    at = tk_put(at, request->id, 8);
    switch (request->op) {
    case TICKETING_OP_ACQUIRE:
    case TICKETING_OP_ACQUIRE_SET:
    case TICKETING_OP_ACQUIRE_LIMITED:
        at = tk_put(at, request->wait_ms, 4);
        at = tk_put(at, request->lease_ms, 4);
        if (request->op == TICKETING_OP_ACQUIRE_LIMITED)
            at = tk_put(at, request->limit, 2);
        break;
    case TICKETING_OP_EXTEND:
        at = tk_put(at, request->token, 8);
        at = tk_put(at, request->lease_ms, 4);
        break;
    case TICKETING_OP_RELEASE:
        at = tk_put(at, request->token, 8);
        break;
    case TICKETING_OP_CANCEL:
        at = tk_put(at, request->acquire_id, 8);
        break;
    }
    if (request->op == TICKETING_OP_ACQUIRE_SET) {
        at = tk_put(at, request->key_count, 1);
        for (size_t i = 0; i < request->key_count; i++) {
            at = tk_put(at, request->keys[i].size, 1);
            at = tk_put_bytes(at, request->keys[i].data, request->keys[i].size);
        }
    } else if (request->op != TICKETING_OP_PING) {
        at = tk_put_bytes(at, request->keys[0].data, request->keys[0].size);
    }
    frame[0] = request->op;
    tk_put(frame + 1, (uint64_t)(at - frame - TICKETING_HEADER_BYTES), 2);
    return (size_t)(at - frame);
}

struct row {
    const char *name, *kind;
    bool closes;
};

#define ROW(code, name, kind, closes, retry) [code] = {name, kind, closes},

static const struct row rows[] = {TICKETING_WIRE_ERRORS(ROW)};

static const struct row *row_of(uint8_t code)
{
    static const struct row none = {};
    return code < sizeof rows / sizeof rows[0] ? &rows[code] : &none;
}

const char *tk_wire_error_name(uint8_t code) { return row_of(code)->name; }

bool tk_wire_error_closes(uint8_t code) { return row_of(code)->closes; }

ticketing_status tk_wire_error_status(uint8_t code)
{
    const char *kind = row_of(code)->kind;
    for (int status = TICKETING_OK; kind && status < TICKETING_CANCELLED; status++)
        if (strcmp(kind, ticketing_status_name((ticketing_status)status)) == 0)
            return (ticketing_status)status;
    return TICKETING_CONNECTION;
}
