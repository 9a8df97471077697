#include "core.h"

#include "../wire/bytes.h"

#include <stdio.h>

static const char *secret_for(const struct tk_link *link)
{
    if (link->suspect)
        return link->suspect->secret;
    return link->falls_back ? link->served_secret : link->settings->secret;
}

/* Buffers the server's greeting until it is complete, then replies with a hello frame. */
const char *tk_link_read_greeting(struct tk_link *link, int64_t now_ns, struct tk_link_event *event)
{
    size_t missing = sizeof link->greeting - link->greeting_size;
    size_t taken = missing < link->input_size ? missing : link->input_size;
    memcpy(link->greeting + link->greeting_size, link->input, taken);
    link->greeting_size += taken;
    link->input += taken;
    link->input_size -= taken;
    if (!tk_looks_like_greeting(link->greeting, link->greeting_size))
        return link->greeting[0] == 0x15 || link->greeting[0] == 0x16
                   ? "no greeting from a ticketing server (it speaks TLS: use ticketings://)"
                   : "no greeting from a ticketing server";
    if (link->greeting_size < sizeof link->greeting)
        return nullptr;
    const uint8_t *versions = link->greeting + TICKETING_GREETING_MAGIC_BYTES;
    if (versions[0] > TICKETING_PROTOCOL_VERSION || versions[1] < TICKETING_PROTOCOL_VERSION) {
        ticketing_error error =
            tk_error(TICKETING_PROTOCOL, "no common version: the server speaks %d to %d, this client %d", versions[0],
                     versions[1], TICKETING_PROTOCOL_VERSION);
        tk_link_close_with_error(link, &error, now_ns, event);
        return nullptr;
    }
    uint8_t mode = link->greeting[TK_GREETING_MODE];
    if (mode != TICKETING_MODE_STANDALONE && mode != TICKETING_MODE_CLUSTER)
        return "an unknown mode in the greeting";
    if (link->suspect && !tk_scout_may_say_hello(link))
        return "not another node";
    const struct tk_settings *settings = link->settings;
    struct tk_link *owner = link->suspect ? link->suspect : link;
    /* Copies from one snapshot have the same random numbers, but get different nonces. */
    if (settings->has_random_id && !owner->is_id_settled)
        owner->id_mask ^= tk_get(link->greeting + sizeof link->greeting - sizeof(uint64_t), sizeof(uint64_t));
    owner->is_id_settled = true;
    uint32_t number = ++owner->hellos;
    snprintf(link->secret, sizeof link->secret, "%s", secret_for(link));
    tk_client_nonce(settings->seed, number, link->nonce);
    struct tk_hello hello = {.version = TICKETING_PROTOCOL_VERSION,
                             .client_id = settings->client_id ^ owner->id_mask,
                             .connection = number,
                             .nonce = link->nonce,
                             .label = settings->label,
                             .label_size = strlen(settings->label)};
    link->output_size = tk_hello_frame(&hello, link->secret, strlen(link->secret), link->greeting, link->output);
    link->state = TK_LINK_HELLO_SENT;
    tk_alarm_set(link->deadlines, &link->alarm, TK_OWNER_LINK,
                 now_ns + TICKETING_CLIENT_HANDSHAKE_TIMEOUT_MS * TK_NS_PER_MS);
    return nullptr;
}

void tk_describe_error(const struct tk_reply *error, char *text, size_t size)
{
    size_t used = (size_t)snprintf(text, size, "%s%s", tk_wire_error_name(error->code), error->tail_size ? ": " : "");
    for (size_t i = 0; i < error->tail_size && used + 1 < size; i++)
        text[used++] = error->tail[i] ? (char)error->tail[i] : '?';
    text[used] = '\0';
    tk_sanitise(text);
}

/*
 * Parses the leader's address from a reply. If the reply contains no address, `leader` is left
 * empty.
 */
static bool parse_leader(const struct tk_reply *reply, struct tk_endpoint *leader)
{
    memset(leader, 0, sizeof *leader);
    return reply->tail_size == 0 || tk_parse_address((const char *)reply->tail, reply->tail_size, 0, leader);
}

static void become_ready(struct tk_link *link, uint16_t keepalive_s, int64_t now_ns, struct tk_link_event *event)
{
    link->state = TK_LINK_READY;
    if (link->first_connection)
        link->backoff.step = 0;
    link->first_connection = false;
    tk_names_served(link->names, link->welcome.role, now_ns);
    memcpy(link->served_secret, link->secret, sizeof link->secret);
    link->silence = tk_silence_begin(keepalive_s, link->welcome.role == TICKETING_ROLE_LEADER, now_ns);
    if (link->ready_ns != 0)
        link->silence.returned_ns = now_ns;
    link->ready_ns = now_ns;
    tk_link_set_silence_alarm(link);
    event->kind = TK_LINK_EVENT_READY;
}

static bool has_valid_proof(const struct tk_link *link, const struct tk_reply *welcome)
{
    uint8_t proof[TK_SHA256_BYTES];
    tk_server_proof(welcome, link->secret, strlen(link->secret), link->greeting, link->nonce, proof);
    return tk_same_bytes(proof, welcome->proof, sizeof proof);
}

static const char *on_welcome(struct tk_link *link, const struct tk_reply *welcome, int64_t now_ns,
                              struct tk_link_event *event)
{
    const struct tk_settings *settings = link->settings;
    ticketing_error error = {.status = TICKETING_OK};
    struct tk_endpoint leader;
    if (!has_valid_proof(link, welcome))
        error = tk_error(TICKETING_AUTH, "the server can't prove it knows the shared secret");
    else if (settings->has_fingerprint &&
             memcmp(settings->fingerprint, welcome->fingerprint, TICKETING_FINGERPRINT_BYTES) != 0)
        error = tk_error(TICKETING_AUTH, "the server belongs to another cluster: its fingerprint differs");
    if (error.status != TICKETING_OK) {
        tk_link_close_with_error(link, &error, now_ns, event);
        return nullptr;
    }
    if (!parse_leader(welcome, &leader))
        return "the named leader is not host:port";
    if (welcome->code == TICKETING_ROLE_FOLLOWER && leader.host[0] == '\0')
        return "a follower did not name a leader";
    link->welcome = (struct tk_welcome){.role = welcome->code, .leader = leader};
    memcpy(link->welcome.fingerprint, welcome->fingerprint, TICKETING_FINGERPRINT_BYTES);
    if (link->suspect) {
        tk_scout_on_welcome(link, now_ns, event);
        return nullptr;
    }
    link->rounds.is_welcomed = true;
    if (welcome->code == TICKETING_ROLE_STANDALONE && settings->target.count > 1) {
        error = tk_error(TICKETING_CONNECTION,
                         "it is a single server, but the URL has several endpoints; single servers don't exclude each"
                         " other's holders, so list only one, or the nodes of one cluster");
        tk_link_close_with_error(link, &error, now_ns, event);
        return nullptr;
    }
    if (!tk_service_admits(&link->service, welcome->fingerprint, welcome->code, now_ns)) {
        link->names->is_trusted = false; /* Only fresh addresses may move the client. */
        error = tk_error(TICKETING_CONNECTION, "it belongs to another service than this client's");
        tk_link_close_with_error(link, &error, now_ns, event);
        return nullptr;
    }
    switch (welcome->code) {
    case TICKETING_ROLE_FOLLOWER:
        tk_rounds_leader_named(&link->rounds, &leader, &link->endpoint);
        link->rounds.met_follower = true;
        error = tk_error(TICKETING_CONNECTION, "a follower whose leader is %s", tk_format_endpoint(&leader).text);
        tk_link_close_with_error(link, &error, now_ns, event);
        return nullptr;
    case TICKETING_ROLE_UNKNOWN:
        link->state = TK_LINK_LEADERLESS;
        tk_alarm_set(link->deadlines, &link->alarm, TK_OWNER_LINK,
                     now_ns + TICKETING_CLIENT_NO_LEADER_WAIT_MS * TK_NS_PER_MS);
        return nullptr;
    }
    if (leader.host[0])
        tk_rounds_leader_named(&link->rounds, &leader, &link->endpoint);
    become_ready(link, welcome->keepalive_s, now_ns, event);
    return nullptr;
}

static const char *read_error(struct tk_link *link, const struct tk_reply *reply, int64_t now_ns,
                              struct tk_link_event *event)
{
    char text[400];
    tk_describe_error(reply, text, sizeof text);
    if (link->state == TK_LINK_READY) {
        if (reply->id != 0) {
            event->kind = TK_LINK_EVENT_REPLY;
            event->reply = *reply;
        } else if (reply->code == TICKETING_WIRE_ERROR_NOT_SERVING) {
            tk_link_on_not_serving(link, text, now_ns, event);
        } else if (!tk_wire_error_closes(reply->code)) {
            return "a request error without a request id";
        } else {
            event->kind = TK_LINK_EVENT_REFUSED;
            event->reply = *reply;
        }
        return nullptr;
    }
    /*
     * This hello has the client's highest number, so only a copy of the process can outrank it. Another
     * try with the same id would be granted that copy's tickets.
     */
    if (reply->code == TICKETING_WIRE_ERROR_TAKEN_OVER && !link->suspect && *link->ticket_count == 0)
        link->is_id_settled = false;
    ticketing_status status = tk_wire_error_status(reply->code);
    if (status != TICKETING_AUTH && status != TICKETING_PROTOCOL)
        status = TICKETING_CONNECTION;
    ticketing_error error;
    if (reply->code != TICKETING_WIRE_ERROR_AUTH_FAILED)
        error = tk_error(status, "%s", text);
    else if (link->secret[0])
        error = tk_error(status, "%s (the secret came from %s)", text, link->settings->secret_source);
    else
        error = tk_error(
            status, "%s (no secret is set: use the option secret, TICKETING_SECRET or TICKETING_SECRET_FILE)", text);
    tk_link_close_with_error(link, &error, now_ns, event);
    return nullptr;
}

static const char *on_redirect(struct tk_link *link, const struct tk_reply *reply, int64_t now_ns,
                               struct tk_link_event *event)
{
    struct tk_endpoint leader;
    if (!parse_leader(reply, &leader))
        return "the named leader is not host:port";
    if (leader.host[0] && link->state == TK_LINK_LEADERLESS)
        tk_service_has_leader(&link->service, link->welcome.fingerprint);
    tk_rounds_try_again(&link->rounds, &leader);
    tk_rounds_leader_named(&link->rounds, &leader, &link->endpoint);
    ticketing_error error = tk_error(TICKETING_CONNECTION, "the server redirects clients %s%s",
                                     leader.host[0] ? "to " : "elsewhere", tk_format_endpoint(&leader).text);
    tk_link_close_with_error(link, &error, now_ns, event);
    return nullptr;
}

/* Handles connection-level replies, and passes all others to the core through `event`. */
const char *tk_link_read_reply(struct tk_link *link, const struct tk_reply *reply, int64_t now_ns,
                               struct tk_link_event *event)
{
    bool is_ready = link->state == TK_LINK_READY;
    switch (reply->op) {
    case TICKETING_REPLY_ERROR:
        return read_error(link, reply, now_ns, event);
    case TICKETING_REPLY_WELCOME:
        return link->state == TK_LINK_HELLO_SENT ? on_welcome(link, reply, now_ns, event) : "a second welcome";
    case TICKETING_REPLY_LEADER:
        return is_ready || link->state == TK_LINK_LEADERLESS ? on_redirect(link, reply, now_ns, event)
                                                             : "a leader frame before the welcome";
    case TICKETING_REPLY_PING:
        if (is_ready && reply->id == 0) {
            if (link->silence.pinged_ns == TK_NEVER)
                return "a reply to a ping that was not sent";
            link->silence.pinged_ns = TK_NEVER;
            tk_link_set_silence_alarm(link); /* The next ping may be due before the old deadline. */
            return nullptr;
        }
        break;
    }
    if (!is_ready)
        return "a reply before the welcome";
    event->kind = TK_LINK_EVENT_REPLY;
    event->reply = *reply;
    return nullptr;
}
