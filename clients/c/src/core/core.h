/*
 * The client's logic, without any I/O. Its inputs are received bytes and the current time. Its
 * outputs are bytes to send, completed calls and the next deadline.
 *
 * What the driver must do
 *
 * - Use the core from one thread at a time, and pass in the time of a monotonic clock.
 * - After each call, make its two connections match `link` and `scout`. A new `serial` means that the
 *   old socket must be closed, and `state` says whether to resolve a name, connect, or stay closed.
 * - To resolve a name, call tk_link_resolving(). That and tk_core_on_time() may start look-ups. Get them
 *   from tk_names_take(), and report each to tk_core_resolved() exactly once, even after its attempt
 *   has ended. Until then, the core starts no other look-up of that name.
 * - Report what happens to a connection with tk_core_receive() and tk_core_disconnected().
 * - Write the bytes from tk_core_output(), wake the callers in `done`, and pass `notices` to the hooks.
 * - Call tk_core_on_time() at tk_next_due(), after reading the sockets, so that a reply that has
 *   already arrived doesn't time out.
 *
 * Invariants of a request
 *
 * - It gets its id once, in tk_issue(). It is then *pending* until it is answered or discarded.
 * - It is *settled* at most once, which gives its caller the result. A request that is settled before
 *   its reply is *abandoned*. If it was written, it stays pending so that a late reply is recognised,
 *   but it is dropped with the connection.
 * - A broken connection is no reason to fail it. All pending requests are resent on the next one,
 *   unchanged and in id order. A waiting acquire therefore goes on waiting, in its old place if the
 *   server still remembers its id. Its timeout, if any, still counts from the call. It fails early if
 *   authentication fails or the server reports a bad frame.
 * - An acquire that is cancelled, or timed out by the client, is settled at once. If it was ever
 *   written, a cancel request follows. That removes the waiter on the server, or releases the ticket
 *   if the grant came first. If the ticket was already TK_CONFIRMING, a release follows instead.
 * - Cancelling any other call undoes nothing: a written extend may take effect, and a release goes on.
 * - A *cleanup* is a release or a cancel request. It is never abandoned, but is resent until it is
 *   answered, even if its caller has stopped waiting. It is discarded only if the core shuts down, the
 *   server reports a bad frame, or authentication keeps failing (see tk_has_pending_cleanup()).
 *
 * Invariants of a ticket
 *
 * - It begins as TK_CONFIRMING, and becomes TK_HELD when it is delivered to its caller. That happens at
 *   once, or after a long wait when an extend has confirmed the lease. If it is lost or has expired by
 *   then, the acquire fails with TICKETING_LOST. A ticket that has left TK_HELD never returns to it.
 * - `expires_ns` counts from when the request was last queued, plus the wait that the server reports,
 *   less a margin for clock drift, so that it comes before the end of the server's lease. Only the
 *   reply to an extend moves it, and only forwards. A stall postpones timeouts, but never an expiry.
 * - A held ticket is lost when the clock reaches `expires_ns`, when the server reports that it has
 *   dropped the ticket or answers an awaited extend with "not held", and when the client is closed or
 *   taken over. A broken connection or an extend that times out doesn't lose it. After a reconnect, an
 *   extend revalidates each held ticket.
 * - It awaits at most one extend, `extending`. Later ones wait in `deferred`.
 * - It gets at most one release request. Releasing a lost ticket fails with TICKETING_LOST, but still
 *   sends the request unless `is_gone_on_server` is set, because the server's lease may not have ended.
 * - Without `release_on_close`, closing puts the tickets that the program has into `unreleased`, and waits
 *   for their releases. Each leaves that list with its release request, or when the core shuts down.
 */
#ifndef TICKETING_CORE_H
#define TICKETING_CORE_H

#include "close_timer.h"
#include "link.h"
#include "names.h"

#include <string.h>

constexpr int64_t TK_NS_PER_MS = 1'000'000;
constexpr int64_t TK_NS_PER_S = 1'000'000'000;
constexpr int64_t TK_OVERDUE_NS = 100 * TK_NS_PER_MS; /* A deadline that is later than this shows a stall. */

struct tk_core;

/* Effects: the call results, events and log lines that the driver delivers to the program. */

/* A pending call. It completes exactly once. */
struct tk_call {
    struct tk_list node; /* in a list of calls awaiting the same result, then in the core's `done` */
    struct tk_request *request;
    struct tk_ticket *ticket;         /* the result; holds a reference */
    ticketing_inspection *inspection; /* owned: the result of an inspect */
    bool is_done;
    ticketing_error error;
};

/* An event or a log line. */
struct tk_notice {
    struct tk_list node;
    bool is_event;
    ticketing_log_level level;
    ticketing_event event;
    struct tk_keys *keys;
    char *text, *address;
};

/* Prepares a call whose memory is all zeros. */
void tk_call_init(struct tk_call *call);
/*
 * Completes a call. A null `error` indicates success. `call` may be nullptr if no caller is waiting.
 */
void tk_call_complete(struct tk_core *core, struct tk_call *call, struct tk_ticket *ticket,
                      const ticketing_error *error);
void tk_calls_complete(struct tk_core *core, struct tk_list *calls, const ticketing_error *error);
[[gnu::format(printf, 3, 4)]] void tk_log(struct tk_core *core, ticketing_log_level level, const char *format, ...);
/* Logs a warning that must not go unseen. If the program has no logger, it is for standard error. */
void tk_warn_always(struct tk_core *core, const char *text);
void tk_notify(struct tk_core *core, ticketing_event event, struct tk_keys *keys);
void tk_notice_free(struct tk_notice *notice);

/* Errors. */

[[gnu::format(printf, 2, 3)]] ticketing_error tk_error(ticketing_status status, const char *format, ...);
/* Makes text safe to display by replacing everything except printable ASCII with `?`. */
void tk_sanitise(char *text);

/* Arguments. */

/*
 * A ticket's keys in two forms: as sent to the server, and as the program passed them (without the
 * client's prefix).
 */
struct tk_keys {
    unsigned references;
    size_t count;
    ticketing_key *sent, *shown;
};

struct tk_quoted {
    char text[400];
};

ticketing_status tk_make_keys(const ticketing_key *keys, size_t count, const char *prefix, struct tk_keys **made,
                              ticketing_error *error);
struct tk_keys *tk_keys_ref(struct tk_keys *keys);
void tk_keys_unref(struct tk_keys *keys);
/* Formats keys for use in a message. */
struct tk_quoted tk_quote(const struct tk_keys *keys);
ticketing_status tk_check_lease(int64_t given, uint32_t *lease_ms, ticketing_error *error);
/* Converts TICKETING_FOREVER to TICKETING_WAIT_MS_FOREVER. */
ticketing_status tk_check_timeout(const char *name, int64_t given, uint32_t *ms, ticketing_error *error);
ticketing_status tk_check_acquire_options(const ticketing_acquire_options *given, struct tk_acquire_options *options,
                                          ticketing_error *error);
ticketing_status tk_check_secret(const char *secret, ticketing_error *error);
/* Converts a caller's limit to the one that the protocol writes. */
ticketing_status tk_check_limit(int64_t given, uint16_t *limit, ticketing_error *error);
ticketing_status tk_check_label(const char *given, char label[TICKETING_LABEL_BYTES], ticketing_error *error);
/* Builds the label from a name, sanitised and cut to fit, and the language and version. */
void tk_make_label(const char *name, char label[TICKETING_LABEL_BYTES]);
void tk_warn_if_name_is_cut(struct tk_core *core, const char *name);
void tk_format_reference(uint64_t token, const ticketing_key *key, char *reference);
ticketing_status tk_parse_reference(const char *reference, uint64_t *token, struct tk_keys **key,
                                    ticketing_error *error);

/* Requests. */

/* The purpose of an extend request, which determines how its reply is handled. */
enum tk_purpose {
    TK_FOR_CALLER,
    TK_FOR_RENEWAL,    /* an automatic renewal, or a check after a reconnect */
    TK_FOR_CONFIRMING, /* after a long wait, before the ticket is delivered */
    TK_FOR_ADOPTING
};

/*
 * A request, which may be sent more than once. The core's table of pending requests normally
 * owns it. However, if the request has to wait for another operation on a ticket, the ticket owns
 * it until that operation finishes.
 */
struct tk_request {
    struct tk_entry entry; /* by id */
    struct tk_list node;
    struct tk_alarm alarm;
    uint8_t op;
    enum tk_purpose purpose;
    bool is_settled, is_pending;
    bool is_cancelled; /* the call waits for the reply to a cancel, which would also release a grant */
    struct tk_call *call;
    int64_t called_ns, queued_ns; /* queued_ns: just before the request was last queued */
    int64_t timeout_at_ns, warn_ns;
    struct tk_backlog *backlog; /* set once the call has waited long */
    unsigned send_count;
    uint64_t sent_serial; /* the connection it was last sent on; a reply is valid only there */
    struct tk_keys *keys;
    struct tk_ticket *ticket; /* holds a reference */
    uint32_t wait_ms, lease_ms;
    uint16_t limit;
    bool auto_extend;
    uint64_t token, acquire_id;
};

/* Tickets. */

enum tk_ticket_state {
    TK_CONFIRMING, /* granted after a long wait; an extend must first confirm the lease */
    TK_HELD,
    TK_RELEASING,
    TK_RELEASED,
    TK_LOST,
    TK_HANDED_OVER
};

enum tk_expiry_cause {
    TK_CAUSE_NONE,
    TK_CAUSE_RENEWAL_OFF,
    TK_CAUSE_STALLED,
    TK_CAUSE_UNCONFIRMED,
    TK_CAUSE_LATE_GRANT,
    TK_CAUSE_FORK
};

struct tk_cause_text {
    char text[120];
};

struct tk_ticket {
    struct tk_entry entry; /* by token, while replies about the ticket still matter */
    struct tk_core *core;
    struct tk_alarm alarm;
    unsigned references;
    struct tk_keys *keys;
    uint32_t lease_ms;
    bool auto_extend;
    uint64_t acquire_id;
    struct tk_request *acquire; /* owned: the acquire whose caller still waits for this ticket */
    int64_t granted_ns, expires_ns, extend_ns;
    enum tk_ticket_state state;
    ticketing_lost_reason reason;
    enum tk_expiry_cause cause;
    int64_t late_ns;               /* how late its deadlines were since the last confirmed renewal, in all */
    uint64_t failed_rounds_before; /* the core's `failed_rounds` at that renewal, or at the grant */
    bool is_inherited;             /* a forked child's copy */
    struct tk_request *extending;  /* the extend in flight, if any */
    struct tk_list deferred;       /* owned: extends queued behind the one in flight */
    bool is_gone_on_server;        /* no release is sent for it; shutting down sets this too */
    bool refusal_logged;           /* a forbidden renewal was logged, so retries stay quiet */
    bool is_freed;                 /* by the program, so no caller learns how its release ends */
    bool is_uncollected;           /* set by the driver while the program hasn't taken it from its call */
    struct tk_list unreleased;     /* in the core's `unreleased` */
    bool release_sent, release_completed;
    ticketing_error *release_error;
    struct tk_list release_calls, loss_calls;
};

/* Long waits. */

struct tk_waits {
    struct tk_table backlogs, held; /* by the hash of a key */
    struct tk_held_key *held_keys;  /* owned: the entries of `held` */
    int64_t indexed_ns;             /* when `held` was made */
};

/* Counts a call that has waited long, and warns if it is the only one for its first key. */
void tk_long_wait_began(struct tk_core *core, struct tk_request *request, int64_t now_ns);
void tk_long_wait_ended(struct tk_core *core, struct tk_request *request);
void tk_waits_free(struct tk_waits *waits);

struct tk_core {
    const struct tk_settings *settings;
    struct tk_deadlines deadlines;
    struct tk_names names;
    struct tk_link link, scout;
    uint64_t last_id;
    struct tk_table requests;
    struct tk_list pending;  /* the requests that await a reply, by ascending id */
    size_t pending_cleanups; /* how many of them are release or cancel requests */
    struct tk_list *unsent;  /* the first request not yet written on this connection */
    struct tk_table tickets;
    size_t renewed_tickets; /* how many of them are TK_HELD and have `auto_extend` */
    struct tk_waits waits;
    struct tk_list done, notices;
    struct tk_alarm close_alarm;
    struct tk_close_timer close_timer;
    struct tk_call *opening;
    int64_t opening_until_ns;
    struct tk_list closing;
    struct tk_list unreleased; /* the tickets whose work may still be running, by acquire id; holds references */
    bool is_closing, is_closed;
    char close_reason[200];
    uint64_t failed_rounds; /* since the client was opened */
    bool round_has_failed;  /* reset on connecting, so each outage is logged once */
    ticketing_error round_failure;
};

struct tk_core *tk_core_new(const struct tk_settings *settings);
void tk_core_free(struct tk_core *core);

/*
 * Each of these functions starts an API call. If the call fails immediately, no request id is
 * allocated.
 */
void tk_core_open(struct tk_core *core, struct tk_call *call, int64_t now_ns);
ticketing_status tk_core_acquire(struct tk_core *core, struct tk_keys *keys, uint16_t limit,
                                 const struct tk_acquire_options *options, struct tk_call *call, int64_t now_ns,
                                 ticketing_error *error);
ticketing_status tk_core_adopt(struct tk_core *core, uint64_t token, struct tk_keys *key,
                               const struct tk_acquire_options *options, struct tk_call *call, int64_t now_ns,
                               ticketing_error *error);
ticketing_status tk_core_inspect(struct tk_core *core, struct tk_keys *key, struct tk_call *call, int64_t now_ns,
                                 ticketing_error *error);
ticketing_status tk_core_ping(struct tk_core *core, struct tk_call *call, int64_t now_ns, ticketing_error *error);
void tk_core_close(struct tk_core *core, struct tk_call *call, int64_t now_ns);
void tk_core_cancel(struct tk_core *core, struct tk_call *call, int64_t now_ns);

/* Reports the end of a look-up. If it failed, `found` is nullptr, and `error` says why. */
void tk_core_resolved(struct tk_core *core, struct tk_name *name, const struct tk_addresses *found,
                      const ticketing_error *error, int64_t now_ns);
/* Lets an attempt go on with its name's last answer, instead of a look-up. */
void tk_core_use_last_answer(struct tk_core *core, struct tk_link *link, int64_t now_ns);
/* Notifications from the driver. `link` is the core's link or its scout. */
void tk_core_disconnected(struct tk_core *core, struct tk_link *link, const ticketing_error *error, int64_t now_ns);
void tk_core_receive(struct tk_core *core, struct tk_link *link, const uint8_t *data, size_t size, int64_t now_ns);
void tk_core_on_time(struct tk_core *core, int64_t now_ns);
/*
 * Fills the buffer with the next frames to send, never splitting a frame. Returns the number of
 * bytes written.
 */
size_t tk_core_output(struct tk_core *core, struct tk_link *link, uint8_t *buffer, size_t room, int64_t now_ns);
bool tk_core_has_output(const struct tk_core *core);

/* Internal functions shared by the core's source files. */
void tk_handle_link_event(struct tk_core *core, struct tk_link_event *event, int64_t now_ns);
bool tk_is_ready(const struct tk_core *core);
bool tk_is_acquire(const struct tk_request *request);
bool tk_is_cleanup(const struct tk_request *request);

struct tk_request *tk_request_new(uint8_t op, struct tk_call *call, int64_t now_ns);
void tk_request_free(struct tk_core *core, struct tk_request *request);
void tk_issue(struct tk_core *core, struct tk_request *request, int64_t now_ns);
void tk_settle(struct tk_core *core, struct tk_request *request, struct tk_ticket *ticket,
               const ticketing_error *error);
void tk_withdraw(struct tk_core *core, struct tk_request *request);
void tk_resend_pending(struct tk_core *core, int64_t now_ns);
void tk_drop_abandoned(struct tk_core *core);
bool tk_has_pending_cleanup(struct tk_core *core, int64_t now_ns);
/*
 * These functions return the request that a reply belongs to, or nullptr. tk_take_pending() also removes
 * the request from the table, so the caller must free it.
 */
struct tk_request *tk_find_pending(struct tk_core *core, uint64_t id, const char *ops);
struct tk_request *tk_take_pending(struct tk_core *core, uint64_t id, const char *ops);
/*
 * Handles a reply. Returns an error message if the reply is invalid, or nullptr otherwise. Sets
 * `must_disconnect` if the connection must be dropped.
 */
const char *tk_read_reply(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns, bool *must_disconnect);

void tk_set_reply_timeout(struct tk_core *core, struct tk_request *request);
void tk_abort_request(struct tk_core *core, struct tk_request *request, const ticketing_error *error, int64_t now_ns);
void tk_on_request_deadline(struct tk_core *core, struct tk_request *request, int64_t now_ns);
void tk_end_overrun(struct tk_core *core, struct tk_request *request, int64_t now_ns);
ticketing_error tk_wait_timeout_error(const struct tk_request *request);
void tk_on_auth_failure(struct tk_core *core, const ticketing_error *error, int64_t now_ns);
void tk_fail_pending(struct tk_core *core, const ticketing_error *error, int64_t now_ns);
void tk_opening_failed(struct tk_core *core, const ticketing_error *error, int64_t now_ns);
void tk_abandon_opening(struct tk_core *core, const ticketing_error *error);
void tk_tick_close(struct tk_core *core, int64_t now_ns);
void tk_finish_close(struct tk_core *core, int64_t now_ns);
void tk_finish_close_if_drained(struct tk_core *core, int64_t now_ns);
void tk_shut_down(struct tk_core *core, const char *close_reason, ticketing_lost_reason reason, int64_t now_ns);

/* Callers of these functions must hold a reference to the ticket. */
struct tk_ticket *tk_ticket_ref(struct tk_ticket *ticket);
void tk_ticket_unref(struct tk_ticket *ticket);
ticketing_error tk_lost_error(const struct tk_ticket *ticket);
/*
 * Returns an array of the held tickets in ascending token order, taking a reference to each. Free
 * the array with tk_tickets_free().
 */
struct tk_ticket **tk_tickets_in_order(struct tk_core *core, size_t *count);
void tk_tickets_free(struct tk_ticket **tickets, size_t count);
void tk_on_granted(struct tk_core *core, struct tk_request *request, uint64_t token, uint32_t waited_ms,
                   int64_t now_ns);
void tk_on_adopted(struct tk_core *core, struct tk_request *request, uint32_t lease_ms, int64_t now_ns);
/*
 * Copies a ticket of the parent process into a forked child's core. The copy only expires. It is in no
 * table, so nothing is ever sent for it.
 */
struct tk_ticket *tk_ticket_inherit(struct tk_core *core, const struct tk_ticket *parents);
void tk_ticket_deliver(struct tk_ticket *ticket, int64_t now_ns);
void tk_ticket_schedule_deadline(struct tk_ticket *ticket);
void tk_ticket_on_deadline(struct tk_ticket *ticket, int64_t now_ns);
/* Marks the ticket as lost if it has expired. Returns whether the ticket is lost. */
bool tk_mark_lost_if_expired(struct tk_ticket *ticket, int64_t now_ns);
void tk_mark_lost(struct tk_ticket *ticket, ticketing_lost_reason reason);
void tk_update_expiry(struct tk_ticket *ticket, int64_t queued_ns, uint32_t lease_ms);
void tk_fail_extends(struct tk_ticket *ticket, const ticketing_error *error);
void tk_fail_deferred(struct tk_ticket *ticket, const ticketing_error *error);
void tk_ticket_remove(struct tk_ticket *ticket, enum tk_ticket_state state);
void tk_revalidate_tickets(struct tk_core *core, int64_t now_ns);
void tk_on_dropped(struct tk_core *core, uint64_t token, ticketing_lost_reason reason, int64_t now_ns);
void tk_mark_all_lost(struct tk_core *core, ticketing_lost_reason reason, bool released_later);

/* Adds the delay of a held ticket's overdue deadline to its `late_ns`. */
void tk_count_lateness(struct tk_ticket *ticket, int64_t now_ns);
/* Sets the `cause` of a held ticket whose lease has run out. */
void tk_find_expiry_cause(struct tk_ticket *ticket, int64_t now_ns);
/* Returns what the ticket's `cause` appends to its error, which may be nothing. */
struct tk_cause_text tk_expiry_cause_text(const struct tk_ticket *ticket);

void tk_release(struct tk_ticket *ticket, struct tk_call *call, int64_t now_ns);
/* Whether a close is waiting for the holder to release this ticket. */
bool tk_is_unreleased(const struct tk_ticket *ticket);
/* Takes a ticket out of the core's `unreleased`, if it is there. May free the ticket. */
void tk_stop_awaiting_release(struct tk_ticket *ticket);
void tk_on_release_reply(struct tk_request *request, bool released, int64_t now_ns);
void tk_complete_release(struct tk_request *request, const ticketing_error *error, int64_t now_ns);

void tk_extend(struct tk_ticket *ticket, uint32_t lease_ms, struct tk_call *call, int64_t now_ns);
void tk_send_auto_extend(struct tk_ticket *ticket, int64_t now_ns);
void tk_send_extend(struct tk_ticket *ticket, uint32_t lease_ms, enum tk_purpose purpose, int64_t now_ns);
void tk_on_extended(struct tk_request *request, uint32_t lease_ms, int64_t now_ns);
void tk_extend_on_not_held(struct tk_request *request, int64_t now_ns);
void tk_extend_on_failed(struct tk_request *request, const ticketing_error *error, int64_t now_ns);
ticketing_status tk_hand_over(struct tk_ticket *ticket, char *reference, int64_t now_ns, ticketing_error *error);
void tk_wait_lost(struct tk_ticket *ticket, struct tk_call *call, int64_t now_ns);

#endif
