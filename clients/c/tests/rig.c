#include "rig.h"

#include "../src/wire/bytes.h"
#include "check.h"

void rig_begin(struct rig *rig) { rig_begin_with_url(rig, "ticketing://10.0.0.1:5225"); }

void rig_begin_with_url(struct rig *rig, const char *url)
{
    ticketing_error error;
    memset(rig, 0, sizeof *rig);
    CHECK(tk_parse_url(url, &rig->settings.target, &error) == TICKETING_OK);
    CHECK(tk_check_label("a test", rig->settings.label, &error) == TICKETING_OK);
    rig->version = 5;
    rig->role = TICKETING_ROLE_STANDALONE;
    rig->settings.secret = tk_copy_text("a secret of the tests");
    rig->settings.key_prefix = tk_copy_text("");
    rig->settings.defaults.auto_extend = -1;
    rig->settings.reply_timeout_ns = TK_NS_PER_S * 10;
    rig->settings.release_on_close = true;
    rig->now_ns = 1000 * TK_NS_PER_S;
    rig->core = tk_core_new(&rig->settings);
    tk_core_open(rig->core, nullptr, rig->now_ns);
}

void rig_end(struct rig *rig)
{
    struct tk_call *closing = rig_call();
    tk_core_close(rig->core, closing, rig->now_ns);
    for (int ms = 0; ms < 1000; ms += 50)
        rig_advance(rig, 50);
    CHECK(closing->is_done && rig->core->is_closed);
    rig_free(closing);
    CHECK(tk_list_is_empty(&rig->core->pending) && rig->core->deadlines.count == 0);
    tk_core_free(rig->core);
    free(rig->settings.target.endpoints);
    free(rig->settings.secret);
    free(rig->settings.key_prefix);
}

void rig_receive(struct rig *rig, const uint8_t *data, size_t size)
{
    /* Deliver the data in two chunks, so that every test exercises frame reassembly. */
    uint8_t *copy = tk_allocate(size);
    memcpy(copy, data, size);
    tk_core_receive(rig->core, &rig->core->link, copy, size / 2, rig->now_ns);
    tk_core_receive(rig->core, &rig->core->link, copy + size / 2, size - size / 2, rig->now_ns);
    free(copy);
}

void rig_offer_welcome(struct rig *rig, uint16_t keepalive_s)
{
    uint8_t greeting[TICKETING_GREETING_BYTES] = {'T', 'I', 'C', 'K', 'E', 'T', 4, rig->version, 0, 255, 1, 2, 3};
    tk_put(greeting + sizeof greeting - 8, rig->nonce, 8);
    uint8_t frame[TICKETING_HEADER_BYTES + 67] = {TICKETING_REPLY_WELCOME, 0, 67, rig->role};
    rig_receive(rig, greeting, sizeof greeting);
    const uint8_t *hello = rig_sent(rig);
    CHECK(hello && hello[0] == TICKETING_OP_HELLO && hello[3] == 5);
    CHECK(memcmp(hello + 64, "a test", 6) == 0);
    rig->client_id = hello_frame_client_id(hello);
    tk_put(frame + 4, keepalive_s, 2);
    struct tk_reply welcome = tk_parse_reply(frame);
    uint8_t proof[TK_SHA256_BYTES];
    tk_server_proof(&welcome, rig->settings.secret, strlen(rig->settings.secret), greeting, hello + 16, proof);
    memcpy(frame + 6 + TICKETING_FINGERPRINT_BYTES, proof, sizeof proof);
    rig_receive(rig, frame, sizeof frame);
}

void rig_welcome(struct rig *rig, uint16_t keepalive_s)
{
    rig_offer_welcome(rig, keepalive_s);
    CHECK(tk_is_ready(rig->core));
}

/* A server frame that is being built. */
struct reply {
    uint8_t bytes[TK_REPLY_BYTES_MAX];
    size_t size;
};

static struct reply new_reply(uint8_t op) { return (struct reply){{op}, TICKETING_HEADER_BYTES}; }

static void append(struct reply *reply, uint64_t value, int bytes)
{
    CHECK(reply->size + (size_t)bytes <= sizeof reply->bytes);
    tk_put(reply->bytes + reply->size, value, bytes);
    reply->size += (size_t)bytes;
}

static void send_reply(struct rig *rig, struct reply *reply)
{
    tk_put(reply->bytes + 1, reply->size - TICKETING_HEADER_BYTES, 2);
    rig_receive(rig, reply->bytes, reply->size);
}

static void send_id_reply(struct rig *rig, uint8_t op, uint64_t id)
{
    struct reply reply = new_reply(op);
    append(&reply, id, 8);
    send_reply(rig, &reply);
}

void rig_reply_released(struct rig *rig, uint64_t id) { send_id_reply(rig, TICKETING_REPLY_RELEASED, id); }

void rig_reply_not_held(struct rig *rig, uint64_t id) { send_id_reply(rig, TICKETING_REPLY_NOT_HELD, id); }

void rig_reply_cancelled(struct rig *rig, uint64_t id) { send_id_reply(rig, TICKETING_REPLY_CANCELLED, id); }

void rig_reply_ping(struct rig *rig, uint64_t id) { send_id_reply(rig, TICKETING_REPLY_PING, id); }

void rig_reply_granted(struct rig *rig, uint64_t id, uint64_t token, uint32_t waited_ms)
{
    struct reply reply = new_reply(TICKETING_REPLY_GRANTED);
    append(&reply, id, 8);
    append(&reply, token, 8);
    append(&reply, waited_ms, 4);
    send_reply(rig, &reply);
}

void rig_reply_extended(struct rig *rig, uint64_t id, uint32_t lease_ms)
{
    struct reply reply = new_reply(TICKETING_REPLY_EXTENDED);
    append(&reply, id, 8);
    append(&reply, lease_ms, 4);
    send_reply(rig, &reply);
}

void rig_reply_dropped(struct rig *rig, uint64_t token, uint8_t reason)
{
    struct reply reply = new_reply(TICKETING_REPLY_DROPPED);
    append(&reply, token, 8);
    append(&reply, reason, 1);
    send_reply(rig, &reply);
}

void rig_reply_error(struct rig *rig, uint64_t id, uint8_t code, const char *text)
{
    struct reply reply = new_reply(TICKETING_REPLY_ERROR);
    append(&reply, id, 8);
    append(&reply, code, 1);
    for (; *text; text++)
        append(&reply, (uint8_t)*text, 1);
    send_reply(rig, &reply);
}

void rig_advance(struct rig *rig, int64_t ms)
{
    rig->now_ns += ms * TK_NS_PER_MS;
    tk_core_on_time(rig->core, rig->now_ns);
}

const uint8_t *rig_sent(struct rig *rig)
{
    static uint8_t frame[TK_REQUEST_BYTES_MAX];
    if (rig->output_size == 0)
        rig->output_size = tk_core_output(rig->core, &rig->core->link, rig->output, sizeof rig->output, rig->now_ns);
    if (rig->output_size == 0)
        return nullptr;
    size_t size = TICKETING_HEADER_BYTES + tk_get(rig->output + 1, 2);
    memcpy(frame, rig->output, size);
    rig->output_size -= size;
    memmove(rig->output, rig->output + size, rig->output_size);
    return frame;
}

uint64_t frame_id(const uint8_t *frame) { return tk_get(frame + TICKETING_HEADER_BYTES, 8); }

uint64_t hello_frame_client_id(const uint8_t *frame) { return tk_get(frame + TICKETING_HEADER_BYTES + 1, 8); }

uint64_t acquire_frame_limit(const uint8_t *frame) { return tk_get(frame + TICKETING_HEADER_BYTES + 16, 2); }

uint64_t cancel_frame_acquire_id(const uint8_t *frame) { return tk_get(frame + TICKETING_HEADER_BYTES + 8, 8); }

uint64_t extend_frame_token(const uint8_t *frame) { return tk_get(frame + TICKETING_HEADER_BYTES + 8, 8); }

uint64_t extend_frame_lease_ms(const uint8_t *frame) { return tk_get(frame + TICKETING_HEADER_BYTES + 16, 4); }

const uint8_t *inspect_frame_key(const uint8_t *frame) { return frame + TICKETING_HEADER_BYTES + 8; }

struct tk_call *rig_call()
{
    struct tk_call *call = tk_allocate(sizeof *call);
    tk_call_init(call);
    return call;
}

static struct tk_keys *one_key(const char *key)
{
    const ticketing_key one = {key, strlen(key)};
    struct tk_keys *keys;
    ticketing_error error;
    CHECK(tk_make_keys(&one, 1, "", &keys, &error) == TICKETING_OK);
    return keys;
}

static struct tk_call *acquire(struct rig *rig, const char *key, int64_t given_limit, ticketing_acquire_options given)
{
    struct tk_call *call = rig_call();
    struct tk_acquire_options options;
    struct tk_keys *keys = one_key(key);
    uint16_t limit;
    ticketing_error error;
    CHECK(tk_check_limit(given_limit, &limit, &error) == TICKETING_OK);
    CHECK(tk_check_acquire_options(&given, &options, &error) == TICKETING_OK);
    CHECK(tk_core_acquire(rig->core, keys, limit, &options, call, rig->now_ns, &error) == TICKETING_OK);
    tk_keys_unref(keys);
    return call;
}

struct tk_call *rig_acquire(struct rig *rig, const char *key, int64_t lease_ms, int64_t wait_ms, int auto_extend)
{
    ticketing_acquire_options given = {sizeof given, lease_ms, wait_ms, auto_extend};
    return acquire(rig, key, 1, given);
}

struct tk_call *rig_acquire_limited(struct rig *rig, const char *key, int64_t limit)
{
    return acquire(rig, key, limit, (ticketing_acquire_options)TICKETING_ACQUIRE_OPTIONS);
}

struct tk_call *rig_inspect(struct rig *rig, const char *key)
{
    struct tk_call *call = rig_call();
    struct tk_keys *keys = one_key(key);
    ticketing_error error;
    CHECK(tk_core_inspect(rig->core, keys, call, rig->now_ns, &error) == TICKETING_OK);
    tk_keys_unref(keys);
    return call;
}

void rig_free(struct tk_call *call)
{
    CHECK(call->is_done);
    tk_list_remove(&call->node);
    if (call->ticket)
        tk_ticket_unref(call->ticket);
    free(call->inspection);
    free(call);
}
