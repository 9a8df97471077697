#include "../wire/bytes.h"
#include "core.h"

static void set_alarm(struct tk_link *link, int64_t due_ns)
{
    tk_alarm_set(link->deadlines, &link->alarm, TK_OWNER_LINK, due_ns);
}

bool tk_link_is_active(const struct tk_link *link)
{
    return link->state >= TK_LINK_RESOLVING && link->state <= TK_LINK_READY;
}

static int64_t connect_ms(const struct tk_link *link)
{
    bool has_others = link->suspect || tk_rounds_has_others(&link->rounds, &link->endpoint);
    return has_others ? TICKETING_CLIENT_CONNECT_TIMEOUT_SEVERAL_MS : TICKETING_CLIENT_CONNECT_TIMEOUT_MS;
}

static bool is_at_kept_address(const struct tk_link *link)
{
    return tk_names_is_kept(link->names, &(struct tk_attempt){link->endpoint, link->ip});
}

static void reset_buffers(struct tk_link *link)
{
    link->greeting_size = link->frame_size = link->input_size = link->output_size = 0;
}

/*
 * Returns whether the next round has begun, which it does at once if the client may now move to another
 * service. A follower's answer earns an extra round, because a load balancer may pick the leader next time.
 */
static bool end_round(struct tk_link *link, int64_t now_ns, struct tk_link_event *event)
{
    struct tk_rounds *rounds = &link->rounds;
    link->state = TK_LINK_BACKING_OFF;
    if (link->suspect) {
        tk_scout_on_round_failed(link, now_ns);
        return false;
    }
    if (tk_rounds_earned_extra(rounds)) {
        rounds->extra++;
        set_alarm(link, now_ns + TICKETING_CLIENT_EXTRA_ROUND_DELAY_MS * TK_NS_PER_MS);
        return false;
    }
    rounds->extra = 0;
    if (tk_service_on_round_failed(&link->service, now_ns)) {
        tk_rounds_begin(rounds);
        return true;
    }
    set_alarm(link, TK_NEVER);
    link->names->has_round_failed = true;
    if (tk_names_awaits_answer(link->names, now_ns)) {
        tk_link_schedule_reconnect(link, now_ns);
        return false;
    }
    event->kind = TK_LINK_EVENT_ROUND_FAILED;
    event->error = tk_rounds_result(rounds);
    return false;
}

static void begin_attempt(struct tk_link *link, bool falls_back, int64_t now_ns)
{
    bool is_name = link->endpoint.port != 0 && link->ip.any.sa_family == AF_UNSPEC;
    link->serial++;
    link->state = is_name ? TK_LINK_RESOLVING : TK_LINK_CONNECTING;
    link->awaited = nullptr;
    link->has_replied = false;
    link->falls_back = falls_back;
    link->alarm.stalls = 0;
    set_alarm(link, now_ns + (is_name ? TICKETING_CLIENT_RESOLVE_TIMEOUT_MS : connect_ms(link)) * TK_NS_PER_MS);
}

void tk_link_try_next(struct tk_link *link, int64_t now_ns, struct tk_link_event *event)
{
    struct tk_attempt attempt;
    reset_buffers(link);
    while (!tk_rounds_next(&link->rounds, &attempt))
        if (!end_round(link, now_ns, event))
            return;
    link->endpoint = attempt.endpoint;
    link->ip = attempt.ip;
    begin_attempt(link, false, now_ns);
    link->may_repeat = link->state == TK_LINK_CONNECTING;
}

/* Look-ups. */

void tk_link_resolving(struct tk_link *link, int64_t now_ns)
{
    link->awaited = tk_names_get(link->names, link->endpoint.host);
    set_alarm(link, tk_names_look_up(link->names, link->awaited, now_ns));
}

static bool awaits(const struct tk_link *link, const struct tk_name *name)
{
    return link->state == TK_LINK_RESOLVING && link->awaited == name;
}

static void queue_last_answer(struct tk_link *link, const struct tk_endpoint *endpoint)
{
    const struct tk_addresses *answer = &tk_names_get(link->names, endpoint->host)->answer;
    tk_rounds_resolved(&link->rounds, endpoint, answer);
    if (answer->count > 0)
        link->resolved = *endpoint;
}

static void queue_kept_addresses(struct tk_link *link)
{
    link->service.has_guessed = true;
    queue_last_answer(link, &link->endpoint);
}

void tk_link_use_last_answer(struct tk_link *link, int64_t now_ns, struct tk_link_event *event)
{
    queue_last_answer(link, &link->endpoint);
    tk_link_try_next(link, now_ns, event);
}

/* Tries a name's new addresses next, although the attempt that asked for them is over. */
static void use_late_answer(struct tk_link *link, const struct tk_name *name, uint16_t port, int64_t now_ns,
                            struct tk_link_event *event)
{
    struct tk_endpoint endpoint = {.port = port};
    memcpy(endpoint.host, name->host, sizeof endpoint.host);
    if (link->state == TK_LINK_CONNECTING && is_at_kept_address(link)) {
        ticketing_error error = tk_error(TICKETING_CONNECTION, "a look-up has found newer addresses");
        tk_rounds_failed(&link->rounds, &link->endpoint, &error);
    } else if (link->state == TK_LINK_BACKING_OFF) {
        link->rounds.extra = 0;
        tk_rounds_begin(&link->rounds);
    } else if (awaits(link, nullptr)) { /* The driver has not begun this attempt's look-up, which may be as slow. */
        tk_rounds_put_back(&link->rounds);
    } else {
        tk_rounds_resolved(&link->rounds, &endpoint, &name->answer);
        return;
    }
    queue_last_answer(link, &endpoint);
    tk_link_try_next(link, now_ns, event);
}

void tk_link_resolved(struct tk_link *link, struct tk_name *name, const struct tk_addresses *found,
                      const ticketing_error *error, int64_t now_ns, struct tk_link_event *event)
{
    uint16_t skipped_port = tk_names_ended(link->names, name, found, now_ns);
    if (awaits(link->scout, name)) {
        tk_link_use_last_answer(link->scout, now_ns, event);
    } else if (awaits(link, name) && found) {
        tk_link_use_last_answer(link, now_ns, event);
    } else if (awaits(link, name)) {
        /* The name may be gone with its node, whose old address would be silent. So the others get a round first. */
        if (link->names->is_trusted && link->names->has_round_failed)
            queue_kept_addresses(link);
        tk_link_close_with_error(link, error, now_ns, event);
    } else if (skipped_port != 0) {
        use_late_answer(link, name, skipped_port, now_ns, event);
    }
}

static ticketing_error unresolved_error(int limit_ms)
{
    return tk_error(TICKETING_CONNECTION, "the name did not resolve within %d ms", limit_ms);
}

/* Stops waiting for a look-up, which goes on, and tries the name's kept addresses. */
static void skip_look_up(struct tk_link *link, int64_t now_ns, struct tk_link_event *event)
{
    ticketing_error error = unresolved_error(TICKETING_CLIENT_RESOLVE_FRESH_MS);
    if (!link->suspect)
        link->awaited->skipped_port = link->endpoint.port;
    queue_kept_addresses(link);
    tk_link_close_with_error(link, &error, now_ns, event);
}

/* Rounds and connections. */

static void begin_round(struct tk_link *link, int64_t now_ns, struct tk_link_event *event)
{
    tk_rounds_begin(&link->rounds);
    tk_link_try_next(link, now_ns, event);
}

/* Starts connecting, unless the client is already connected or trying to connect. */
void tk_link_start(struct tk_link *link, int64_t now_ns)
{
    if (link->state != TK_LINK_IDLE)
        return;
    link->backoff.step = 0;
    link->first_connection = true;
    link->state = TK_LINK_BACKING_OFF;
    tk_link_schedule_reconnect(link, now_ns);
}

/* Starts the next round of connection attempts after the back-off delay. */
void tk_link_schedule_reconnect(struct tk_link *link, int64_t now_ns)
{
    if (link->state != TK_LINK_BACKING_OFF)
        return;
    struct tk_link_event none = {.kind = TK_LINK_EVENT_NONE}; /* An ordinary round always has an endpoint. */
    int64_t delay_ns = tk_backoff_next(&link->backoff);
    link->rounds.extra = 0;
    if (delay_ns > 0)
        set_alarm(link, now_ns + delay_ns);
    else
        begin_round(link, now_ns, &none);
}

void tk_link_reconnect_now(struct tk_link *link, int64_t now_ns)
{
    link->backoff.step = 0;
    if (link->state == TK_LINK_IDLE)
        tk_link_start(link, now_ns);
    else
        tk_link_schedule_reconnect(link, now_ns);
}

/* Suspends connection attempts until the program makes another call or `until_ns` is reached. */
void tk_link_pause_reconnects(struct tk_link *link, int64_t until_ns)
{
    if (link->state == TK_LINK_BACKING_OFF) {
        link->state = TK_LINK_IDLE;
        set_alarm(link, until_ns);
    }
}

static void on_attempt_failed(struct tk_link *link, ticketing_error error, int64_t now_ns, struct tk_link_event *event)
{
    bool is_refused = error.status == TICKETING_AUTH && !link->suspect;
    bool falls_back = is_refused && link->service.is_known && strcmp(link->secret, link->served_secret) != 0;
    if (is_refused && is_at_kept_address(link)) { /* The address may be a stranger's by now. */
        error.status = TICKETING_CONNECTION;
        if (!falls_back)
            link->names->is_trusted = false;
    }
    tk_rounds_failed(&link->rounds, &link->endpoint, &error);
    if (falls_back)
        begin_attempt(link, true, now_ns);
    else
        tk_link_try_next(link, now_ns, event);
}

/*
 * Cleans up after a connection closes. If the connection was fully established, reports it as lost.
 * Otherwise, records the failed attempt and tries the next endpoint.
 */
void tk_link_close_with_error(struct tk_link *link, const ticketing_error *error, int64_t now_ns,
                              struct tk_link_event *event)
{
    bool was_stalled = link->alarm.stalls > 0 || tk_alarm_is_overdue(&link->alarm, now_ns);
    set_alarm(link, TK_NEVER);
    reset_buffers(link);
    if (link->state != TK_LINK_READY) {
        if (was_stalled && link->may_repeat) { /* The server may have given up waiting for the hello. */
            link->may_repeat = false;
            begin_attempt(link, link->falls_back, now_ns);
            return;
        }
        on_attempt_failed(link, *error, now_ns, event);
        return;
    }
    tk_scout_stop(link->scout);
    link->state = TK_LINK_BACKING_OFF;
    link->rounds.lost = link->endpoint;
    link->rounds.lost_ip = link->ip;
    tk_names_lost(link->names);
    if (now_ns - link->ready_ns >= TICKETING_CLIENT_BACKOFF_RESET_MS * TK_NS_PER_MS)
        link->backoff.step = 0;
    else if (link->has_replied)
        link->backoff.step = 1;
    event->kind = TK_LINK_EVENT_DOWN;
    event->error = *error;
}

/* Switches to another endpoint because this server is not serving requests. */
void tk_link_on_not_serving(struct tk_link *link, const char *reason, int64_t now_ns, struct tk_link_event *event)
{
    ticketing_error error = tk_error(TICKETING_CONNECTION, "%s", reason);
    if (tk_same_endpoint(&link->rounds.leader, &link->endpoint))
        link->rounds.leader.host[0] = '\0'; /* The next round shouldn't prefer this node. */
    tk_link_close_with_error(link, &error, now_ns, event);
}

/* Disconnects from a server that has violated the protocol. */
void tk_link_on_protocol_error(struct tk_link *link, const char *why, int64_t now_ns, struct tk_link_event *event)
{
    ticketing_error error = tk_error(TICKETING_CONNECTION, "the server broke the protocol: %s", why);
    tk_link_close_with_error(link, &error, now_ns, event);
}

void tk_link_close(struct tk_link *link)
{
    if (link->scout) {
        tk_scout_stop(link->scout);
        tk_alarm_clear(link->deadlines, &link->names->alarm);
    }
    link->state = TK_LINK_ENDED;
    reset_buffers(link);
    set_alarm(link, TK_NEVER);
}

/*
 * Points `frame` at the next complete frame and returns 1. Returns 0 if more bytes are needed, or
 * -1 if the frame is malformed (see `why`).
 */
static int next_frame(struct tk_link *link, const uint8_t **frame, char *why, size_t why_size)
{
    if (link->frame_size == 0) {
        int size = tk_frame_size(link->input, link->input_size, why, why_size);
        if (size < 0)
            return -1;
        if (size > 0 && (size_t)size <= link->input_size) {
            *frame = link->input;
            link->input += size;
            link->input_size -= (size_t)size;
            return 1;
        }
    }
    for (;;) {
        int size = tk_frame_size(link->frame, link->frame_size, why, why_size);
        if (size < 0)
            return -1;
        if (size > 0 && (size_t)size == link->frame_size) {
            *frame = link->frame;
            link->frame_size = 0;
            return 1;
        }
        size_t missing = (size > 0 ? (size_t)size : TICKETING_HEADER_BYTES) - link->frame_size;
        size_t taken = missing < link->input_size ? missing : link->input_size;
        if (taken == 0)
            return 0;
        memcpy(link->frame + link->frame_size, link->input, taken);
        link->frame_size += taken;
        link->input += taken;
        link->input_size -= taken;
    }
}

/* Reads frames until there is something to report to the core or no complete frames remain. */
void tk_link_next_event(struct tk_link *link, int64_t now_ns, struct tk_link_event *event)
{
    const uint8_t *frame = nullptr;
    char why[100];
    event->kind = TK_LINK_EVENT_NONE;
    while (tk_link_is_active(link) && link->input_size + link->frame_size > 0) {
        int found = next_frame(link, &frame, why, sizeof why);
        if (found == 0)
            return;
        const char *violation = why;
        if (found > 0) {
            struct tk_reply reply = tk_parse_reply(frame);
            violation = tk_reply_fault(&reply);
            if (!violation)
                violation = tk_link_read_reply(link, &reply, now_ns, event);
        }
        if (violation)
            tk_link_on_protocol_error(link, violation, now_ns, event);
        if (event->kind != TK_LINK_EVENT_NONE)
            return;
    }
}

/*
 * Processes received bytes, which may produce several events for the core. Stores the first
 * one in `event`. Call tk_link_next_event() to get the rest.
 */
void tk_link_receive(struct tk_link *link, const uint8_t *data, size_t size, int64_t now_ns,
                     struct tk_link_event *event)
{
    event->kind = TK_LINK_EVENT_NONE;
    if (!tk_link_is_active(link))
        return;
    link->silence.received_ns = now_ns;
    if (link->silence.is_scouting) {
        tk_scout_stop(link->scout);
        tk_link_set_silence_alarm(link);
    }
    link->input = data;
    link->input_size = size;
    if (link->state == TK_LINK_CONNECTING) {
        link->alarm.stalls += tk_alarm_is_overdue(&link->alarm, now_ns); /* The hello replaces the deadline. */
        const char *violation = tk_link_read_greeting(link, now_ns, event);
        if (violation)
            tk_link_on_protocol_error(link, violation, now_ns, event);
        if (event->kind != TK_LINK_EVENT_NONE || link->state != TK_LINK_HELLO_SENT)
            return;
    }
    tk_link_next_event(link, now_ns, event);
}

void tk_link_set_silence_alarm(struct tk_link *link) { set_alarm(link, tk_silence_next_due(&link->silence)); }

static void watch_silence(struct tk_link *link, bool awaits_reply, int64_t now_ns, struct tk_link_event *event)
{
    enum tk_silence_action action = tk_silence_poll(&link->silence, awaits_reply, now_ns);
    if (action == TK_SILENCE_DEAD) {
        double silent_s = (double)(now_ns - link->silence.received_ns) / (double)TK_NS_PER_S;
        ticketing_error error = tk_error(TICKETING_CONNECTION, "nothing received for %.1f s", silent_s);
        tk_link_close_with_error(link, &error, now_ns, event);
        return;
    }
    if (action == TK_SILENCE_PING) {
        static const ticketing_key no_key;
        struct tk_request_fields ping = {.op = TICKETING_OP_PING, .id = 0, .keys = &no_key};
        link->output_size = tk_request_frame(&ping, link->output);
    } else if (action == TK_SILENCE_SCOUT) {
        tk_scout_start(link->scout, now_ns);
    }
    tk_link_set_silence_alarm(link);
}

/* Called when the connection's timer expires. */
void tk_link_on_deadline(struct tk_link *link, bool awaits_reply, int64_t now_ns, struct tk_link_event *event)
{
    ticketing_error error;
    event->kind = TK_LINK_EVENT_NONE;
    switch (link->state) {
    case TK_LINK_IDLE:
        tk_link_start(link, now_ns);
        return;
    case TK_LINK_BACKING_OFF:
        if (link->suspect) /* A scout also pauses within a round. */
            tk_link_try_next(link, now_ns, event);
        else
            begin_round(link, now_ns, event);
        return;
    case TK_LINK_RESOLVING:
        if (link->awaited && link->names->is_trusted) {
            skip_look_up(link, now_ns, event);
            return;
        }
        error = unresolved_error(TICKETING_CLIENT_RESOLVE_TIMEOUT_MS);
        break;
    case TK_LINK_CONNECTING:
        error = tk_error(TICKETING_CONNECTION,
                         "no greeting within %d ms (check the port, and whether it speaks TLS: use ticketings://"
                         " if it does; a service mesh must treat the port as plain TCP)",
                         (int)connect_ms(link));
        break;
    case TK_LINK_HELLO_SENT:
        error = tk_error(TICKETING_CONNECTION, "no welcome within %d ms", TICKETING_CLIENT_HANDSHAKE_TIMEOUT_MS);
        break;
    case TK_LINK_LEADERLESS:
        error = tk_error(TICKETING_CONNECTION, "the node has no known leader");
        break;
    case TK_LINK_READY:
        watch_silence(link, awaits_reply, now_ns, event);
        return;
    case TK_LINK_ENDED:
    default:
        return;
    }
    link->may_repeat = false;
    tk_rounds_timed_out(&link->rounds, &(struct tk_attempt){link->endpoint, link->ip});
    tk_link_close_with_error(link, &error, now_ns, event);
}
