/* Tests the cause that the error and the log line give for a lease that has run out. */
#include "check.h"
#include "rig.h"

#define OFF "(expired): its lease ended, and automatic renewal (auto_extend) is off"
#define UNCONFIRMED "(expired): no renewal was confirmed in time"
#define LATE(seconds) ": the client ran at least " seconds " s late, because the program was blocked or paused"

static struct tk_call *hold(struct rig *rig, int64_t lease_ms, int auto_extend)
{
    rig_begin(rig);
    rig_welcome(rig, 3600);
    struct tk_call *call = rig_acquire(rig, "k", lease_ms, TICKETING_DEFAULT, auto_extend);
    rig_reply_granted(rig, frame_id(rig_sent(rig)), 7, 0);
    rig->settings.logged = true;
    return call;
}

/* Lets time pass in a program whose client runs often. */
static void run_for(struct rig *rig, int64_t ms)
{
    for (; ms > 0; ms -= 10)
        rig_advance(rig, 10);
}

static void fail_a_round(struct rig *rig)
{
    ticketing_error refused = tk_error(TICKETING_CONNECTION, "connection refused");
    tk_core_disconnected(rig->core, &rig->core->link, &refused, rig->now_ns);
    run_for(rig, 200);
    tk_core_disconnected(rig->core, &rig->core->link, &refused, rig->now_ns);
    CHECK(rig->core->round_has_failed);
}

/* Ends the test, and returns whether the ticket's error and exactly one log line ended like this. */
static bool ends_with(struct rig *rig, struct tk_call *call, const char *ending)
{
    char expected[200];
    snprintf(expected, sizeof expected, "the ticket for \"k\" with token 7 is lost %s", ending);
    int lines = 0;
    rig->settings.logged = false;
    for (struct tk_list *notices = &rig->core->notices; !tk_list_is_empty(notices);) {
        struct tk_notice *notice = TK_CONTAINER(notices->next, struct tk_notice, node);
        lines += strcmp(notice->text, expected) == 0;
        tk_list_remove(&notice->node);
        tk_notice_free(notice);
    }
    ticketing_error error = tk_lost_error(call->ticket);
    puts(error.text);
    rig_free(call);
    rig_end(rig);
    return lines == 1 && strcmp(error.text, expected) == 0;
}

static void a_lease_that_is_not_renewed_says_so_even_if_the_program_was_late()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 6000, 0);
    rig_advance(&rig, 60000);
    CHECK(ends_with(&rig, call, OFF));
}

static void a_program_that_was_paused_is_named()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 6000, 1);
    rig_advance(&rig, 10290);
    CHECK(ends_with(&rig, call, "(expired)" LATE("8.2")));
}

static void delays_that_are_too_short_alone_add_up()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 6000, 1);
    rig_advance(&rig, 2600);
    rig_advance(&rig, 3900);
    CHECK(ends_with(&rig, call, "(expired)" LATE("1.1")));
}

static void a_silent_server_is_not_blamed_on_the_program()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 6000, 1);
    rig_advance(&rig, 2900);
    run_for(&rig, 6000);
    CHECK(ends_with(&rig, call, UNCONFIRMED));
}

static void jitter_is_not_blamed_on_the_program()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 600, 1);
    rig_advance(&rig, 290);
    rig_advance(&rig, 390);
    CHECK(ends_with(&rig, call, UNCONFIRMED));
}

static void a_dead_server_is_not_blamed_on_a_program_that_was_late_too()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 6000, 1);
    fail_a_round(&rig);
    rig_advance(&rig, 60000);
    CHECK(ends_with(&rig, call, UNCONFIRMED));
}

static void a_confirmed_renewal_clears_the_program()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 6000, 1);
    rig_advance(&rig, 5000);
    rig_reply_extended(&rig, frame_id(rig_sent(&rig)), 6000);
    run_for(&rig, 6000);
    CHECK(ends_with(&rig, call, UNCONFIRMED));
}

static void a_confirmed_renewal_clears_the_servers()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 6000, 1);
    fail_a_round(&rig);
    run_for(&rig, 500);
    rig_welcome(&rig, 3600);
    rig_reply_extended(&rig, frame_id(rig_sent(&rig)), 6000);
    rig_advance(&rig, 10000);
    CHECK(ends_with(&rig, call, "(expired)" LATE("8.0")));
}

static void the_servers_notice_gets_the_same_cause()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 6000, 1);
    rig.now_ns += 10 * TK_NS_PER_S;
    rig_reply_dropped(&rig, 7, TICKETING_DROP_LEASE_OVER);
    CHECK(ends_with(&rig, call, "(lease_over)" LATE("8.0")));
}

static void another_reason_gets_no_cause()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 6000, 1);
    rig.now_ns += 10 * TK_NS_PER_S;
    rig_reply_dropped(&rig, 7, TICKETING_DROP_OPERATOR);
    CHECK(ends_with(&rig, call, "(operator)"));
}

static void a_forked_child_does_not_blame_the_option()
{
    struct rig rig;
    struct tk_call *call = hold(&rig, 6000, 1);
    struct tk_ticket *parents = call->ticket;
    call->ticket = tk_ticket_inherit(rig.core, parents);
    tk_ticket_unref(parents);
    rig_advance(&rig, 6000);
    CHECK(ends_with(&rig, call, "(expired): a forked child doesn't renew its parent's ticket"));
}

static void a_grant_that_is_read_too_late_says_so()
{
    struct rig rig;
    rig_begin(&rig);
    rig_welcome(&rig, 3600);
    struct tk_call *call = rig_acquire(&rig, "k", 1000, TICKETING_DEFAULT, 1);
    uint64_t id = frame_id(rig_sent(&rig));
    rig.now_ns += 2 * TK_NS_PER_S;
    rig_reply_granted(&rig, id, 7, 0);
    CHECK(strstr(call->error.text, "(expired): its lease had ended when the client read the grant"));
    rig_free(call);
    rig_end(&rig);
}

int main()
{
    RUN(a_lease_that_is_not_renewed_says_so_even_if_the_program_was_late);
    RUN(a_program_that_was_paused_is_named);
    RUN(delays_that_are_too_short_alone_add_up);
    RUN(a_silent_server_is_not_blamed_on_the_program);
    RUN(jitter_is_not_blamed_on_the_program);
    RUN(a_dead_server_is_not_blamed_on_a_program_that_was_late_too);
    RUN(a_confirmed_renewal_clears_the_program);
    RUN(a_confirmed_renewal_clears_the_servers);
    RUN(the_servers_notice_gets_the_same_cause);
    RUN(another_reason_gets_no_cause);
    RUN(a_forked_child_does_not_blame_the_option);
    RUN(a_grant_that_is_read_too_late_says_so);
    return 0;
}
