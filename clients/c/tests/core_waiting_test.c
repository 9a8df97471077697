/* Tests what the core does while it waits: for a key, or for a silent leader. */
#include "check.h"
#include "rig.h"

static void connect_to(struct rig *rig, uint8_t role, uint16_t keepalive_s)
{
    rig_begin(rig);
    rig->role = role;
    rig_welcome(rig, keepalive_s);
}

static struct tk_call *wait_for(struct rig *rig, const char *key, int64_t limit)
{
    struct tk_call *call =
        limit == 1 ? rig_acquire(rig, key, 600000, TICKETING_DEFAULT, 0) : rig_acquire_limited(rig, key, limit);
    CHECK(rig_sent(rig));
    return call;
}

/* Grants the latest request. Its id is also its token. */
static struct tk_call *hold(struct rig *rig, const char *key)
{
    struct tk_call *call = wait_for(rig, key, 1);
    rig_reply_granted(rig, rig->core->last_id, rig->core->last_id, 0);
    return call;
}

static void cancel(struct rig *rig, struct tk_call *call)
{
    tk_core_cancel(rig->core, call, rig->now_ns);
    rig_free(call);
    while (rig_sent(rig))
        continue;
}

/* Lets time pass, and checks how many lines are logged, and how many of them blame the client itself. */
static bool logs(struct rig *rig, int64_t ms, int lines, int blaming)
{
    rig->settings.logged = true;
    rig_advance(rig, ms);
    rig->settings.logged = false;
    for (struct tk_list *notices = &rig->core->notices; !tk_list_is_empty(notices); lines--) {
        struct tk_notice *notice = TK_CONTAINER(notices->next, struct tk_notice, node);
        blaming -= strstr(notice->text, "not reentrant") != nullptr;
        tk_list_remove(&notice->node);
        tk_notice_free(notice);
    }
    return lines == 0 && blaming == 0;
}

/* REQ-EVENT-LONGWAIT */
static void a_long_wait_is_logged_once_per_key_until_its_backlog_ends()
{
    struct rig rig;
    connect_to(&rig, TICKETING_ROLE_STANDALONE, 3600);
    struct tk_call *pool = wait_for(&rig, "pool", 2), *first = wait_for(&rig, "k", 1), *second = wait_for(&rig, "k", 1);
    CHECK(logs(&rig, 10000, 1, 0));
    cancel(&rig, first);
    first = wait_for(&rig, "k", 1);
    CHECK(logs(&rig, 10000, 0, 0));
    cancel(&rig, first);
    cancel(&rig, second);
    first = wait_for(&rig, "k", TICKETING_SHARED);
    CHECK(logs(&rig, 10000, 1, 0));
    cancel(&rig, first);
    cancel(&rig, pool);
    rig_end(&rig);
}

/* REQ-EVENT-OWNKEY REQ-HOST-COST */
static void long_wait_warnings_reuse_the_index_of_held_keys()
{
    struct rig rig;
    struct tk_call *calls[7];
    connect_to(&rig, TICKETING_ROLE_STANDALONE, 3600);
    calls[0] = hold(&rig, "a");
    calls[1] = hold(&rig, "b");
    calls[2] = wait_for(&rig, "a", 1);
    rig_advance(&rig, 5000);
    calls[3] = wait_for(&rig, "b", 1);
    CHECK(logs(&rig, 5000, 1, 1));
    int64_t indexed_ns = rig.core->waits.indexed_ns;
    rig_reply_dropped(&rig, 2, TICKETING_DROP_OPERATOR);
    calls[4] = hold(&rig, "c");
    calls[5] = wait_for(&rig, "c", 1);
    calls[6] = wait_for(&rig, "d", 1);
    CHECK(logs(&rig, 5000, 1, 0) && rig.core->waits.indexed_ns == indexed_ns);
    CHECK(logs(&rig, 5000, 2, 1));
    for (int i = 0; i < 7; i++)
        cancel(&rig, calls[i]);
    rig_end(&rig);
}

/* REQ-ALIVE-EARLY REQ-SCOUT-START REQ-SCOUT-END */
static void a_silent_leader_gets_a_ping_and_then_a_scout()
{
    struct rig rig;
    connect_to(&rig, TICKETING_ROLE_LEADER, 2);
    struct tk_call *call = wait_for(&rig, "k", 1);
    rig_advance(&rig, 249);
    CHECK(rig_sent(&rig) == nullptr);
    rig_advance(&rig, 1);
    const uint8_t *ping = rig_sent(&rig);
    CHECK(ping && ping[0] == TICKETING_OP_PING);
    rig_advance(&rig, 999);
    CHECK(!tk_link_is_active(&rig.core->scout));
    rig_advance(&rig, 1);
    CHECK(tk_link_is_active(&rig.core->scout) && tk_is_ready(rig.core));
    rig_reply_ping(&rig, 0);
    CHECK(!tk_link_is_active(&rig.core->scout) && tk_is_ready(rig.core));
    cancel(&rig, call);
    rig_end(&rig);
}

/* REQ-ALIVE-STOPPED: a program that has not called the library is like one that was stopped. */
static void a_silent_connection_survives_one_stall_but_not_two()
{
    struct rig rig;
    connect_to(&rig, TICKETING_ROLE_LEADER, 2);
    CHECK(!tk_silence_may_be_dead(&rig.core->link.silence));
    rig_advance(&rig, 60000);
    CHECK(tk_is_ready(rig.core) && tk_silence_may_be_dead(&rig.core->link.silence));
    rig_advance(&rig, 60000);
    CHECK(!tk_is_ready(rig.core));
    rig_end(&rig);
}

/* REQ-HOST-STALL */
static void a_stall_postpones_timeouts_but_not_expiry()
{
    struct rig rig;
    rig_begin(&rig);
    uint64_t attempt = rig.core->link.serial;
    struct tk_call *call = rig_acquire(&rig, "k", 600000, 0, 0);
    rig_advance(&rig, 11000);
    CHECK(!call->is_done && rig.core->link.serial == attempt && tk_link_is_active(&rig.core->link));
    rig_welcome(&rig, 3600);
    CHECK(rig_sent(&rig));
    rig_reply_granted(&rig, rig.core->last_id, 7, 0);
    CHECK(call->ticket);
    rig_advance(&rig, 600000); /* REQ-HOST-EXPIRED: a lease gets no such time. */
    CHECK(call->ticket->state == TK_LOST);
    rig_free(call);
    rig_end(&rig);
}

/* REQ-HOST-STALL REQ-HOSTILE-SLOW */
static void a_client_that_is_always_late_still_times_out()
{
    struct rig rig;
    connect_to(&rig, TICKETING_ROLE_STANDALONE, 3600);
    struct tk_call *call = rig_acquire(&rig, "k", 600000, 0, 0);
    for (int turn = 0; turn < 4; turn++)
        rig_advance(&rig, 20000);
    CHECK(!call->is_done);
    rig_advance(&rig, 20000);
    CHECK(call->is_done && call->error.status == TICKETING_CONNECTION);
    rig_free(call);
    rig_end(&rig);
}

/* Returns how long a reconnecting client takes to close if it gets a turn every `step_ms`. */
static int64_t closing_ms(int failed_rounds, int64_t step_ms)
{
    struct rig rig;
    const ticketing_error reset = tk_error(TICKETING_CONNECTION, "reset");
    connect_to(&rig, TICKETING_ROLE_STANDALONE, 3600);
    struct tk_call *waiting = rig_acquire(&rig, "k", 600000, 60000, 0), *closing = rig_call();
    CHECK(rig_sent(&rig));
    tk_core_disconnected(rig.core, &rig.core->link, &reset, rig.now_ns);
    rig_advance(&rig, 200);
    tk_core_close(rig.core, closing, rig.now_ns);
    for (int round = 0; round < failed_rounds; round++)
        tk_core_disconnected(rig.core, &rig.core->link, &reset, rig.now_ns);
    int64_t ms = 0;
    for (; !closing->is_done; ms += step_ms)
        rig_advance(&rig, step_ms);
    rig_free(waiting);
    rig_free(closing);
    rig_end(&rig);
    return ms;
}

/* REQ-HOST-STALL REQ-SHUT-BOUND: the first round began before the call, when the server may have been down. */
static void close_allows_for_stalls_until_a_round_that_it_started_fails()
{
    CHECK(closing_ms(0, 10) == 1000);
    CHECK(closing_ms(0, 125) == 2500);
    CHECK(closing_ms(0, 1000) == 5000);
    CHECK(closing_ms(1, 125) == 2500);
    CHECK(closing_ms(2, 1000) == 2000);
    CHECK(closing_ms(0, 60000) == 120000);
}

/* REQ-HOST-STALL */
static void an_attempt_that_the_server_ends_during_a_stall_is_repeated_once()
{
    struct rig rig;
    const ticketing_error closed = tk_error(TICKETING_CONNECTION, "the server closed the connection");
    struct tk_call *opening = rig_call();
    rig_begin(&rig);
    tk_core_open(rig.core, opening, rig.now_ns);
    for (int attempt = 0; attempt < 2; attempt++) {
        CHECK(!opening->is_done);
        rig.now_ns += 6 * TK_NS_PER_S;
        tk_core_disconnected(rig.core, &rig.core->link, &closed, rig.now_ns);
    }
    CHECK(opening->error.status == TICKETING_CONNECTION);
    rig_free(opening);
    rig_end(&rig);
}

int main()
{
    RUN(a_long_wait_is_logged_once_per_key_until_its_backlog_ends);
    RUN(long_wait_warnings_reuse_the_index_of_held_keys);
    RUN(a_silent_leader_gets_a_ping_and_then_a_scout);
    RUN(a_silent_connection_survives_one_stall_but_not_two);
    RUN(a_stall_postpones_timeouts_but_not_expiry);
    RUN(a_client_that_is_always_late_still_times_out);
    RUN(close_allows_for_stalls_until_a_round_that_it_started_fails);
    RUN(an_attempt_that_the_server_ends_during_a_stall_is_repeated_once);
    return 0;
}
