/* Tests what the core does while it waits: for a key, or for a silent leader. */
#include "check.h"
#include "rig.h"

#define U(value) ((uint64_t)(value))
#define END U(0), 0

static void connect_to(struct rig *rig, uint8_t role, uint16_t keepalive_s)
{
    rig_begin(rig);
    rig->role = role;
    rig_welcome(rig, keepalive_s);
}

static struct tk_call *wait_for(struct rig *rig, const char *key, int64_t limit)
{
    struct tk_call *call =
        limit == 1 ? rig_acquire(rig, key, 600000, TICKETING_DEFAULT, 0) : rig_share(rig, key, limit);
    CHECK(rig_sent(rig));
    return call;
}

/* Grants the latest request. Its id is also its token. */
static struct tk_call *hold(struct rig *rig, const char *key)
{
    struct tk_call *call = wait_for(rig, key, 1);
    rig_reply(rig, 'A', rig->core->last_id, 8, rig->core->last_id, 8, U(0), 4, END);
    return call;
}

static void give_up(struct rig *rig, struct tk_call *call)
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
    rig_wait(rig, ms);
    rig->settings.logged = false;
    for (struct tk_list *notices = &rig->core->notices; !tk_list_is_empty(notices); lines--) {
        struct tk_notice *notice = TK_CONTAINER(notices->next, struct tk_notice, node);
        blaming -= strstr(notice->text, "not reentrant") != NULL;
        tk_list_remove(&notice->node);
        tk_notice_free(notice);
    }
    return lines == 0 && blaming == 0;
}

/* REQ-EVENT-LONGWAIT */
static void a_key_is_logged_again_only_after_its_backlog_has_ended(void)
{
    struct rig rig;
    connect_to(&rig, TICKETING_ROLE_STANDALONE, 3600);
    struct tk_call *pool = wait_for(&rig, "pool", 2), *first = wait_for(&rig, "k", 1), *second = wait_for(&rig, "k", 1);
    CHECK(logs(&rig, 10000, 1, 0));
    give_up(&rig, first);
    first = wait_for(&rig, "k", 1);
    CHECK(logs(&rig, 10000, 0, 0));
    give_up(&rig, first);
    give_up(&rig, second);
    first = wait_for(&rig, "k", TICKETING_SHARED);
    CHECK(logs(&rig, 10000, 1, 0));
    give_up(&rig, first);
    give_up(&rig, pool);
    rig_end(&rig);
}

/* REQ-EVENT-OWNKEY REQ-HOST-COST */
static void one_index_of_held_keys_serves_all_older_calls(void)
{
    struct rig rig;
    struct tk_call *calls[7];
    connect_to(&rig, TICKETING_ROLE_STANDALONE, 3600);
    calls[0] = hold(&rig, "a");
    calls[1] = hold(&rig, "b");
    calls[2] = wait_for(&rig, "a", 1);
    rig_wait(&rig, 5000);
    calls[3] = wait_for(&rig, "b", 1);
    CHECK(logs(&rig, 5000, 1, 1));
    int64_t indexed_ns = rig.core->waits.indexed_ns;
    rig_reply(&rig, TICKETING_REPLY_DROPPED, U(2), 8, U(TICKETING_DROP_OPERATOR), 1, END);
    calls[4] = hold(&rig, "c");
    calls[5] = wait_for(&rig, "c", 1);
    calls[6] = wait_for(&rig, "d", 1);
    CHECK(logs(&rig, 5000, 1, 0) && rig.core->waits.indexed_ns == indexed_ns);
    CHECK(logs(&rig, 5000, 2, 1));
    for (int i = 0; i < 7; i++)
        give_up(&rig, calls[i]);
    rig_end(&rig);
}

/* REQ-ALIVE-EARLY REQ-SCOUT-START REQ-SCOUT-END */
static void a_silent_leader_gets_a_ping_and_then_a_scout(void)
{
    struct rig rig;
    connect_to(&rig, TICKETING_ROLE_LEADER, 2);
    struct tk_call *call = wait_for(&rig, "k", 1);
    rig_wait(&rig, 249);
    CHECK(rig_sent(&rig) == NULL);
    rig_wait(&rig, 1);
    const uint8_t *ping = rig_sent(&rig);
    CHECK(ping && ping[0] == TICKETING_OP_PING);
    rig_wait(&rig, 999);
    CHECK(!tk_link_exists(&rig.core->scout));
    rig_wait(&rig, 1);
    CHECK(tk_link_exists(&rig.core->scout) && tk_ready(rig.core));
    rig_reply(&rig, TICKETING_REPLY_PING, U(0), 8, END);
    CHECK(!tk_link_exists(&rig.core->scout) && tk_ready(rig.core));
    give_up(&rig, call);
    rig_end(&rig);
}

/* REQ-ALIVE-STOPPED: a program that has not called the library is like one that was stopped. */
static void a_late_timer_is_excused_once(void)
{
    struct rig rig;
    connect_to(&rig, TICKETING_ROLE_LEADER, 2);
    CHECK(!tk_silence_has_doubt(&rig.core->link.silence));
    rig_wait(&rig, 60000);
    CHECK(tk_ready(rig.core) && tk_silence_has_doubt(&rig.core->link.silence));
    rig_wait(&rig, 60000);
    CHECK(!tk_ready(rig.core));
    rig_end(&rig);
}

/* REQ-HOST-STALL */
static void a_late_client_gets_time_to_finish_what_it_began(void)
{
    struct rig rig;
    rig_begin(&rig);
    uint64_t attempt = rig.core->link.serial;
    struct tk_call *call = rig_acquire(&rig, "k", 600000, 0, 0);
    rig_wait(&rig, 11000);
    CHECK(!call->is_done && rig.core->link.serial == attempt && tk_link_exists(&rig.core->link));
    rig_welcome(&rig, 3600);
    CHECK(rig_sent(&rig));
    rig_reply(&rig, 'A', rig.core->last_id, 8, U(7), 8, U(0), 4, END);
    CHECK(call->ticket);
    rig_wait(&rig, 600000); /* REQ-HOST-EXPIRED: a lease gets no such time. */
    CHECK(call->ticket->state == TK_LOST);
    rig_free(call);
    rig_end(&rig);
}

/* REQ-HOST-STALL REQ-HOSTILE-SLOW */
static void a_client_that_is_always_late_still_times_out(void)
{
    struct rig rig;
    connect_to(&rig, TICKETING_ROLE_STANDALONE, 3600);
    struct tk_call *call = rig_acquire(&rig, "k", 600000, 0, 0);
    for (int turn = 0; turn < 4; turn++)
        rig_wait(&rig, 20000);
    CHECK(!call->is_done);
    rig_wait(&rig, 20000);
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
    rig_wait(&rig, 200);
    tk_core_close(rig.core, closing, rig.now_ns);
    for (int round = 0; round < failed_rounds; round++)
        tk_core_disconnected(rig.core, &rig.core->link, &reset, rig.now_ns);
    int64_t ms = 0;
    for (; !closing->is_done; ms += step_ms)
        rig_wait(&rig, step_ms);
    rig_free(waiting);
    rig_free(closing);
    rig_end(&rig);
    return ms;
}

/* REQ-HOST-STALL REQ-SHUT-BOUND: the first round began before the call, when the server may have been down. */
static void stalls_prolong_close_until_a_round_of_its_own_fails(void)
{
    CHECK(closing_ms(0, 10) == 1000);
    CHECK(closing_ms(0, 125) == 2500);
    CHECK(closing_ms(0, 1000) == 5000);
    CHECK(closing_ms(1, 125) == 2500);
    CHECK(closing_ms(2, 1000) == 2000);
    CHECK(closing_ms(0, 60000) == 120000);
}

/* REQ-HOST-STALL */
static void an_attempt_that_the_server_ends_during_a_stall_is_repeated_once(void)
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

int main(void)
{
    RUN(a_key_is_logged_again_only_after_its_backlog_has_ended);
    RUN(one_index_of_held_keys_serves_all_older_calls);
    RUN(a_silent_leader_gets_a_ping_and_then_a_scout);
    RUN(a_late_timer_is_excused_once);
    RUN(a_late_client_gets_time_to_finish_what_it_began);
    RUN(a_client_that_is_always_late_still_times_out);
    RUN(stalls_prolong_close_until_a_round_of_its_own_fails);
    RUN(an_attempt_that_the_server_ends_during_a_stall_is_repeated_once);
    return 0;
}
