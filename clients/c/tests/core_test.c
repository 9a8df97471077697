/* Tests the core against a scripted server, without any I/O. */
#include "../src/wire/bytes.h"
#include "check.h"
#include "rig.h"

static void expect_frame(struct rig *rig, char op, uint64_t id)
{
    const uint8_t *frame = rig_sent(rig);
    CHECK(frame && frame[0] == op);
    CHECK(frame_id(frame) == id);
}

/*
 * Starts an acquire call and makes the scripted server grant it with `token`. Returns the completed
 * call, which holds the ticket.
 */
static struct tk_call *grant(struct rig *rig, const char *key, int64_t lease_ms, int auto_extend, uint64_t token)
{
    struct tk_call *call = rig_acquire(rig, key, lease_ms, TICKETING_DEFAULT, auto_extend);
    const uint8_t *frame = rig_sent(rig);
    CHECK(frame && frame[0] == TICKETING_OP_ACQUIRE);
    rig_reply_granted(rig, frame_id(frame), token, 0);
    CHECK(call->is_done && call->error.status == TICKETING_OK && call->ticket);
    return call;
}

/*
 * REQ-TICKET-EXPIRY REQ-TICKET-EXTENDED: to allow for clock drift, the client treats a ticket as
 * expired slightly before the end of its lease.
 */
static void a_ticket_expires_a_drift_margin_before_its_lease_ends()
{
    struct rig rig;
    rig_begin(&rig);
    rig_welcome(&rig, 3600);
    struct tk_call *call = rig_acquire(&rig, "k", 10000, TICKETING_DEFAULT, 0);
    int64_t queued_ns = rig.now_ns;
    expect_frame(&rig, TICKETING_OP_ACQUIRE, 1);
    rig_advance(&rig, 700);
    rig_reply_granted(&rig, 1, 7, 500);
    CHECK(call->ticket->expires_ns == queued_ns + 10500 * TK_NS_PER_MS - 21 * TK_NS_PER_MS);
    rig_advance(&rig, 9000);
    CHECK(call->ticket->state == TK_HELD);
    rig_advance(&rig, 1000);
    CHECK(call->ticket->state == TK_LOST && call->ticket->reason == TICKETING_LOST_EXPIRED);
    rig_free(call);
    rig_end(&rig);
}

/* Returns whether a ticket is renewed after a third of its lease. -1 leaves `auto_extend` unset. */
static bool is_renewed(int64_t lease_ms, int of_client, int of_call)
{
    struct rig rig;
    rig_begin(&rig);
    rig.settings.defaults.auto_extend = of_client;
    rig_welcome(&rig, 3600);
    struct tk_call *call = grant(&rig, "k", lease_ms, of_call, 7);
    uint32_t asked_ms = call->ticket->lease_ms;
    rig_advance(&rig, asked_ms / 3);
    const uint8_t *extend = rig_sent(&rig);
    if (extend) {
        CHECK(extend[0] == TICKETING_OP_EXTEND && extend_frame_token(extend) == 7);
        CHECK(extend_frame_lease_ms(extend) == asked_ms);
    }
    rig_free(call);
    rig_end(&rig);
    return extend != nullptr;
}

/* REQ-DEFAULT-FIXED */
static void a_lease_is_renewed_unless_auto_extend_is_off()
{
    CHECK(is_renewed(TICKETING_DEFAULT, -1, -1) && is_renewed(9000, -1, -1) && is_renewed(9000, 0, 1));
    CHECK(!is_renewed(TICKETING_DEFAULT, -1, 0) && !is_renewed(9000, 0, -1) && !is_renewed(9000, 1, 0));
}

/* REQ-DEFAULT-LEASE */
static void a_ticket_without_options_outlasts_36_seconds()
{
    struct rig rig;
    rig_begin(&rig);
    rig_welcome(&rig, 3600);
    const ticketing_acquire_options defaults = TICKETING_ACQUIRE_OPTIONS;
    struct tk_call *call = grant(&rig, "k", defaults.lease_ms, defaults.auto_extend, 7);
    for (uint64_t id = 2; id <= 4; id++) {
        rig_advance(&rig, 10000);
        expect_frame(&rig, TICKETING_OP_EXTEND, id);
        rig_reply_extended(&rig, id, 30000);
        CHECK(call->ticket->expires_ns == rig.now_ns + 29940 * TK_NS_PER_MS);
    }
    rig_advance(&rig, 6000);
    CHECK(call->ticket->state == TK_HELD);
    rig_free(call);
    rig_end(&rig);
}

/*
 * REQ-SHUT-LOST: closing the client marks its tickets as lost, whether or not `release_on_close` is
 * set.
 */
static void closing_marks_tickets_as_lost()
{
    for (int releases = 0; releases < 2; releases++) {
        struct rig rig;
        rig_begin(&rig);
        rig.settings.release_on_close = releases;
        rig_welcome(&rig, 3600);
        struct tk_call *granted = grant(&rig, "k", 9000, 0, 7), *lost = rig_call(), *closing = rig_call();
        tk_wait_lost(granted->ticket, lost, rig.now_ns);
        tk_core_close(rig.core, closing, rig.now_ns);
        CHECK(lost->is_done && granted->ticket->reason == TICKETING_LOST_CLOSED);
        CHECK((rig_sent(&rig) != nullptr) == releases);
        for (int ms = 0; ms < 1000; ms += 50)
            rig_advance(&rig, 50);
        CHECK(tk_list_is_empty(&rig.core->notices) == releases);
        if (!releases) {
            struct tk_notice *warning = TK_CONTAINER(rig.core->notices.next, struct tk_notice, node);
            CHECK(strstr(warning->text, "1 unreleased ticket (\"k\")"));
            tk_list_remove(&warning->node);
            tk_notice_free(warning);
        }
        rig_free(lost);
        rig_free(closing);
        rig_free(granted);
        rig_end(&rig);
    }
}

/*
 * REQ-BOUND-UNSENT REQ-BOUND-CANCEL: when an acquire call is cancelled, the client sends a cancel
 * request only if it has already sent the acquire request.
 */
static void a_cancel_request_is_sent_only_if_the_acquire_was_sent()
{
    struct rig rig;
    rig_begin(&rig);
    rig_welcome(&rig, 3600);
    struct tk_call *unsent = rig_acquire(&rig, "k", 1000, TICKETING_DEFAULT, 0);
    tk_core_cancel(rig.core, unsent, rig.now_ns);
    CHECK(unsent->error.status == TICKETING_CANCELLED && rig_sent(&rig) == nullptr);
    struct tk_call *sent = rig_acquire(&rig, "k", 1000, TICKETING_DEFAULT, 0);
    expect_frame(&rig, TICKETING_OP_ACQUIRE, 2);
    tk_core_cancel(rig.core, sent, rig.now_ns);
    const uint8_t *cancel = rig_sent(&rig);
    CHECK(cancel && cancel[0] == TICKETING_OP_CANCEL && frame_id(cancel) == 3 && cancel_frame_acquire_id(cancel) == 2);
    rig_reply_granted(&rig, 2, 9, 0); /* It was granted meanwhile: the cancel releases it. */
    rig_reply_cancelled(&rig, 3);
    CHECK(tk_list_is_empty(&rig.core->pending) && tk_is_ready(rig.core));
    rig_free(unsent);
    rig_free(sent);
    rig_end(&rig);
}

static void lose_connection(struct rig *rig)
{
    ticketing_error error = tk_error(TICKETING_CONNECTION, "cut by a test");
    tk_core_disconnected(rig->core, &rig->core->link, &error, rig->now_ns);
    rig_advance(rig, 2000);
    CHECK(tk_link_is_active(&rig->core->link));
}

/*
 * REQ-RESEND-ALL REQ-RESEND-CHECK REQ-RESEND-RELEASED: after reconnecting, the client resends
 * unanswered requests and checks that it still holds its tickets. If a resent release request gets
 * a "not held" reply, the release counts as successful.
 */
static void a_reconnect_resends_requests_and_revalidates_tickets()
{
    struct rig rig;
    rig_begin(&rig);
    rig_welcome(&rig, 3600);
    struct tk_call *late = grant(&rig, "late", 60000, 0, 20), *early = grant(&rig, "early", 60000, 0, 10);
    struct tk_call *released = grant(&rig, "released", 60000, 0, 5), *releasing = rig_call();
    tk_release(released->ticket, releasing, rig.now_ns);
    expect_frame(&rig, TICKETING_OP_RELEASE, 4);
    struct tk_call *waiting = rig_acquire(&rig, "w", 1000, TICKETING_DEFAULT, 0);
    expect_frame(&rig, TICKETING_OP_ACQUIRE, 5);
    lose_connection(&rig);
    rig_welcome(&rig, 3600);
    expect_frame(&rig, TICKETING_OP_RELEASE, 4);
    expect_frame(&rig, TICKETING_OP_ACQUIRE, 5);
    for (uint64_t id = 6; id < 8; id++) {
        const uint8_t *check = rig_sent(&rig);
        CHECK(check && check[0] == TICKETING_OP_EXTEND && frame_id(check) == id);
        CHECK(extend_frame_token(check) == (id == 6 ? 10 : 20) && extend_frame_lease_ms(check) == 1);
    }
    rig_reply_not_held(&rig, 4);
    CHECK(releasing->is_done && releasing->error.status == TICKETING_OK);
    rig_reply_not_held(&rig, 6);
    CHECK(early->ticket->state == TK_LOST && late->ticket->state == TK_HELD && !waiting->is_done);
    tk_core_cancel(rig.core, waiting, rig.now_ns);
    struct tk_call *const all[] = {late, early, released, releasing, waiting};
    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++)
        rig_free(all[i]);
    rig_end(&rig);
}

/*
 * REQ-ALIVE-PING REQ-ALIVE-ONEPING REQ-ALIVE-DEAD: the client sends a single ping when the
 * connection is idle, and disconnects if the server does not respond.
 */
static void a_silent_connection_is_pinged_once_and_then_closed()
{
    struct rig rig;
    rig_begin(&rig);
    rig_welcome(&rig, 2);
    rig_advance(&rig, 2000);
    expect_frame(&rig, TICKETING_OP_PING, 0);
    rig_advance(&rig, 2000);
    CHECK(rig_sent(&rig) == nullptr && tk_is_ready(rig.core));
    rig_reply_ping(&rig, 0);
    rig_advance(&rig, 2000);
    expect_frame(&rig, TICKETING_OP_PING, 0);
    rig_advance(&rig, 4000);
    CHECK(!tk_is_ready(rig.core));
    rig_end(&rig);
}

/* REQ-HOST-STALL: the process is frozen for a minute, and its connection dies without a sign. */
static void the_first_call_after_a_thaw_leaves_a_dead_connection_in_time()
{
    struct rig rig;
    rig_begin(&rig);
    rig_welcome(&rig, 5);
    uint64_t dead = rig.core->link.serial;
    rig_advance(&rig, 60000); /* The driver handles due timers before it starts a call. */
    struct tk_call *call = rig_acquire(&rig, "k", TICKETING_DEFAULT, 0, 0);
    rig_advance(&rig, 1000);
    CHECK(rig.core->link.serial != dead && !call->is_done);
    rig_welcome(&rig, 5);
    expect_frame(&rig, TICKETING_OP_ACQUIRE, 1);
    rig_reply_granted(&rig, 1, 7, 0);
    CHECK(call->is_done && call->error.status == TICKETING_OK && call->ticket->state == TK_HELD);
    rig_free(call);
    rig_end(&rig);
}

/*
 * REQ-BOUND-WAIT REQ-BOUND-REPLY REQ-BOUND-QUEUED: calls do not hang if the server stops replying.
 * The test covers a try-acquire, a release, and an acquire with a timeout.
 */
static void calls_complete_at_their_timeouts_if_the_server_never_replies()
{
    struct rig rig;
    rig_begin(&rig);
    rig_welcome(&rig, 3600);
    struct tk_call *held = grant(&rig, "k", 3000, 0, 1);
    struct tk_call *waiting = rig_acquire(&rig, "w", 1000, 500, 0), *try = rig_acquire(&rig, "t", 1000, 0, 0);
    struct tk_call *releasing = rig_call();
    while (rig_sent(&rig))
        continue;
    tk_release(held->ticket, releasing, rig.now_ns);
    rig_advance(&rig, 500); /* One jump past this deadline would be a stall. */
    rig_advance(&rig, 900);
    CHECK(!waiting->is_done);
    rig_advance(&rig, 100);
    CHECK(waiting->error.status == TICKETING_TIMEOUT && !releasing->is_done);
    CHECK(!ticketing_error_ended_by_server(&waiting->error) && !ticketing_error_ended_by_server(nullptr));
    rig_advance(&rig, 1500);
    CHECK(releasing->is_done && releasing->error.status == TICKETING_OK && !try->is_done);
    rig_advance(&rig, 7000);
    CHECK(try->error.status == TICKETING_CONNECTION);
    struct tk_call *const all[] = {held, waiting, try, releasing};
    for (size_t i = 0; i < sizeof all / sizeof all[0]; i++)
        rig_free(all[i]);
    rig_end(&rig);
}

/*
 * REQ-HOSTILE-REPLY REQ-HOSTILE-KIND: if the server sends a duplicate, unsolicited or invalid
 * reply, the client disconnects but keeps its tickets.
 */
static void an_invalid_reply_closes_the_connection_but_keeps_tickets()
{
    for (int which = 0; which < 3; which++) {
        struct rig rig;
        rig_begin(&rig);
        rig_welcome(&rig, 3600);
        struct tk_call *held = grant(&rig, "k", 60000, 0, 1);
        if (which == 0)
            rig_reply_granted(&rig, 1, 2, 0);
        else if (which == 1)
            rig_reply_released(&rig, 77);
        else
            rig_reply_dropped(&rig, 1, 9); /* No such reason exists. */
        CHECK(!tk_is_ready(rig.core) && held->ticket->state == TK_HELD);
        rig_free(held);
        rig_end(&rig);
    }
}

/*
 * REQ-CONNECT-BACKOFF: the first round of connection attempts starts immediately. After that, the
 * delay starts at 50 ms and doubles up to 1 s, with 50 % jitter.
 */
static void the_reconnect_backoff_doubles_up_to_a_second()
{
    static const uint8_t seed[TK_SEED_BYTES] = {1};
    struct tk_backoff backoff = {.seed = seed};
    CHECK(tk_backoff_next(&backoff) == 0);
    for (int64_t base_ms = 50, round = 0; round < 40; round++, base_ms = base_ms < 500 ? base_ms * 2 : 1000) {
        int64_t delay_ns = tk_backoff_next(&backoff), base_ns = (base_ms > 800 ? 1000 : base_ms) * TK_NS_PER_MS;
        CHECK(delay_ns >= base_ns / 2 && delay_ns <= base_ns * 3 / 2);
    }
}

static void the_heap_pops_the_earliest_deadline_first()
{
    constexpr int COUNT = 500;
    static struct tk_alarm alarms[COUNT];
    struct tk_deadlines deadlines = {};
    unsigned drawn = 1;
    for (int i = 0; i < 5 * COUNT; i++) {
        drawn = drawn * 1103515245 + 12345;
        if (drawn >> 16 & 3)
            tk_alarm_set(&deadlines, &alarms[i % COUNT], TK_OWNER_LINK, (int64_t)(drawn >> 20));
        else
            tk_alarm_clear(&deadlines, &alarms[i % COUNT]);
    }
    int64_t last_ns = 0;
    size_t left = deadlines.count;
    for (struct tk_alarm *alarm; (alarm = tk_pop_due(&deadlines, INT64_MAX - 1)); left--) {
        CHECK(alarm->due_ns >= last_ns && alarm->place == 0);
        last_ns = alarm->due_ns;
    }
    CHECK(left == 0 && deadlines.count == 0);
    free(deadlines.heap);
}

static void valid_urls_are_parsed_and_invalid_ones_rejected()
{
    static const char *const wrong[] = {"nonsense",
                                        "redis://:hunter2@h",
                                        "ticketing://",
                                        "ticketing://h:0",
                                        "ticketing://h:65536",
                                        "ticketing://[::1",
                                        "ticketing://h/p",
                                        "ticketing://u:hunter2@h",
                                        "ticketing+unix://relative",
                                        "ticketing://[fe80::1%eth0]",
                                        "ticketing://[fe80::1%25eth0]:7"};
    struct tk_target target;
    ticketing_error error;
    for (size_t i = 0; i < sizeof wrong / sizeof wrong[0]; i++) {
        CHECK(tk_parse_url(wrong[i], &target, &error) == TICKETING_INVALID_ARGUMENT);
        CHECK(strstr(error.text, "hunter2") == nullptr);
    }
    CHECK(tk_parse_url("ticketings://a,[::1]:7,a:5225/", &target, &error) == TICKETING_OK);
    CHECK(target.tls && target.count == 2);
    CHECK(strcmp(tk_format_endpoint(&target.endpoints[0]).text, "a:5225") == 0);
    CHECK(strcmp(tk_format_endpoint(&target.endpoints[1]).text, "[::1]:7") == 0);
    free(target.endpoints);
    CHECK(tk_parse_url("ticketing+unix:///run/a%20b", &target, &error) == TICKETING_OK);
    CHECK(strcmp(target.endpoints[0].host, "/run/a b") == 0 && target.endpoints[0].port == 0);
    free(target.endpoints);
}

/*
 * REQ-HANDOVER-FORM: formatting a ticket reference and then parsing it yields the original token
 * and key, whatever bytes the key contains.
 */
static void a_hand_over_reference_round_trips_any_key()
{
    uint8_t bytes[TICKETING_KEY_BYTES_MAX];
    char reference[TICKETING_REFERENCE_BYTES];
    ticketing_error error;
    for (int first = 0; first < 256; first += 64) {
        for (size_t i = 0; i < sizeof bytes; i++)
            bytes[i] = (uint8_t)(first + (int)i);
        const ticketing_key key = {bytes, sizeof bytes};
        uint64_t token;
        struct tk_keys *found;
        tk_format_reference(UINT64_MAX, &key, reference);
        CHECK(strlen(reference) < sizeof reference);
        CHECK(tk_parse_reference(reference, &token, &found, &error) == TICKETING_OK);
        CHECK(token == UINT64_MAX && found->sent[0].size == key.size);
        CHECK(memcmp(found->sent[0].data, bytes, key.size) == 0);
        tk_keys_unref(found);
    }
}

/* REQ-BOUND-RELEASE REQ-BOUND-QUEUED: a long lease doesn't hold up the caller of a release. */
static void a_release_without_an_answer_succeeds_and_stays_queued()
{
    struct rig rig;
    rig_begin(&rig);
    rig_welcome(&rig, 3600);
    struct tk_call *held = grant(&rig, "k", 600000, 0, 7), *release = rig_call();
    tk_release(held->ticket, release, rig.now_ns);
    rig_advance(&rig, 9999);
    CHECK(!release->is_done);
    rig_advance(&rig, 1);
    CHECK(release->is_done && release->error.status == TICKETING_OK);
    expect_frame(&rig, TICKETING_OP_RELEASE, 2);
    rig_free(release);
    rig_free(held);
    rig_end(&rig);
}

/* REQ-SHUT-OFFLINE */
static void closing_reconnects_at_once_to_release()
{
    struct rig rig;
    const ticketing_error gone = tk_error(TICKETING_CONNECTION, "gone");
    rig_begin(&rig);
    rig_welcome(&rig, 3600);
    struct tk_call *held = grant(&rig, "k", 600000, 0, 7), *closing = rig_call();
    tk_core_disconnected(rig.core, &rig.core->link, &gone, rig.now_ns);
    CHECK(rig.core->link.state == TK_LINK_BACKING_OFF);
    tk_core_close(rig.core, closing, rig.now_ns);
    CHECK(!closing->is_done && rig.core->link.state == TK_LINK_CONNECTING);
    rig_welcome(&rig, 3600);
    expect_frame(&rig, TICKETING_OP_RELEASE, 2);
    rig_reply_released(&rig, 2);
    CHECK(closing->is_done);
    rig_free(closing);
    rig_free(held);
    rig_end(&rig);
}

/* Returns whether the warning about a long wait for "k" blames the client itself. */
static bool warns_of_own_key(bool is_held_before)
{
    struct rig rig;
    rig_begin(&rig);
    rig_welcome(&rig, 3600);
    rig.settings.logged = true;
    struct tk_call *first = rig_acquire(&rig, "k", 600000, TICKETING_DEFAULT, 0);
    expect_frame(&rig, TICKETING_OP_ACQUIRE, 1);
    if (is_held_before)
        rig_reply_granted(&rig, 1, 7, 0);
    struct tk_call *second = rig_acquire(&rig, "k", 600000, TICKETING_DEFAULT, 0);
    rig_advance(&rig, 9999);
    if (!is_held_before)
        rig_reply_granted(&rig, 1, 7, 0);
    CHECK(tk_list_is_empty(&rig.core->notices));
    rig_advance(&rig, 60000);
    struct tk_notice *warning = TK_CONTAINER(rig.core->notices.next, struct tk_notice, node);
    bool blames = strstr(warning->text, "itself") != nullptr;
    tk_list_remove(&warning->node);
    tk_notice_free(warning);
    CHECK(tk_list_is_empty(&rig.core->notices));
    rig.settings.logged = false;
    tk_core_cancel(rig.core, second, rig.now_ns);
    rig_free(second);
    rig_free(first);
    rig_end(&rig);
    return blames;
}

/* REQ-EVENT-OWNKEY REQ-EVENT-QUIET */
static void a_long_wait_warning_blames_the_client_only_if_it_already_held_the_key()
{
    CHECK(warns_of_own_key(true));
    CHECK(!warns_of_own_key(false));
}

int main()
{
    RUN(a_ticket_expires_a_drift_margin_before_its_lease_ends);
    RUN(a_lease_is_renewed_unless_auto_extend_is_off);
    RUN(a_ticket_without_options_outlasts_36_seconds);
    RUN(closing_marks_tickets_as_lost);
    RUN(a_cancel_request_is_sent_only_if_the_acquire_was_sent);
    RUN(a_reconnect_resends_requests_and_revalidates_tickets);
    RUN(a_silent_connection_is_pinged_once_and_then_closed);
    RUN(the_first_call_after_a_thaw_leaves_a_dead_connection_in_time);
    RUN(calls_complete_at_their_timeouts_if_the_server_never_replies);
    RUN(an_invalid_reply_closes_the_connection_but_keeps_tickets);
    RUN(a_release_without_an_answer_succeeds_and_stays_queued);
    RUN(closing_reconnects_at_once_to_release);
    RUN(a_long_wait_warning_blames_the_client_only_if_it_already_held_the_key);
    RUN(the_reconnect_backoff_doubles_up_to_a_second);
    RUN(the_heap_pops_the_earliest_deadline_first);
    RUN(valid_urls_are_parsed_and_invalid_ones_rejected);
    RUN(a_hand_over_reference_round_trips_any_key);
    return 0;
}
