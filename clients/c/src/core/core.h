/*
 * The client's logic, without any I/O. Its inputs are received bytes and the current time. Its
 * outputs are bytes to send, completed calls and the next deadline.
 *
 * Only one thread may use a core at a time. After each call, the driver opens or closes its
 * connections to match `link` and `scout`, writes the bytes from tk_core_output(), and arranges to call
 * tk_core_on_time() at the next deadline.
 */
#ifndef TICKETING_CORE_H
#define TICKETING_CORE_H

#include "close_timer.h"
#include "link.h"

#include <string.h>

#define TK_NS_PER_MS INT64_C(1000000)
#define TK_NS_PER_S INT64_C(1000000000)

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

void tk_call_init(struct tk_call *call);
/*
 * Completes a call. A NULL `error` indicates success. `call` may be NULL if no caller is waiting.
 */
void tk_call_end(struct tk_core *core, struct tk_call *call, struct tk_ticket *ticket, const ticketing_error *error);
void tk_calls_end(struct tk_core *core, struct tk_list *calls, const ticketing_error *error);
void tk_log(struct tk_core *core, ticketing_log_level level, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void tk_notify(struct tk_core *core, ticketing_event event, struct tk_keys *keys);
void tk_notice_free(struct tk_notice *notice);

/* Errors. */

ticketing_error tk_error(ticketing_status status, const char *format, ...) __attribute__((format(printf, 2, 3)));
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
struct tk_keys *tk_keys_keep(struct tk_keys *keys);
void tk_keys_free(struct tk_keys *keys);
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
ticketing_status tk_check_label(const char *label, struct tk_labels *labels, ticketing_error *error);
void tk_make_labels(const char *name, struct tk_labels *labels);
void tk_format_reference(uint64_t token, const ticketing_key *key, char *reference);
ticketing_status tk_parse_reference(const char *reference, uint64_t *token, struct tk_keys **key,
                                    ticketing_error *error);

/* Requests. */

/* The purpose of an extend request, which determines how its reply is handled. */
enum tk_purpose {
    TK_FOR_CALLER,
    TK_FOR_RENEWAL,    /* an automatic renewal, or a check after a reconnect */
    TK_FOR_CONFIRMING, /* after a long wait, before the ticket is handed out */
    TK_FOR_ADOPTING
};

/*
 * A request, which may be sent more than once. The core's table of unanswered requests normally
 * owns it. However, if the request has to wait for another operation on a ticket, the ticket owns
 * it until that operation finishes.
 */
struct tk_request {
    struct tk_entry entry; /* by id */
    struct tk_list node;
    struct tk_alarm alarm;
    uint8_t op;
    enum tk_purpose purpose;
    bool is_settled, is_tabled;
    struct tk_call *call;
    int64_t called_ns, queued_ns; /* queued_ns: just before the request was last queued */
    int64_t bound_ns, warn_ns;
    struct tk_backlog *backlog; /* set once the call has waited long */
    unsigned sendings;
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
    struct tk_request *extending; /* the extend in flight, if any */
    struct tk_list deferred;      /* owned: extends queued behind the one in flight */
    bool gone;                    /* the server reported the ticket's end, so nothing more is sent for it */
    bool refusal_logged;          /* a forbidden renewal was logged, so retries stay quiet */
    bool release_sent, release_over;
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
    struct tk_link link, scout;
    uint64_t last_id;
    struct tk_table requests;
    struct tk_list unanswered; /* requests by ascending id */
    size_t undoing_count;      /* how many of them are release or cancel requests */
    struct tk_list *unsent;    /* the first request not yet written on this connection */
    struct tk_table tickets;
    struct tk_waits waits;
    struct tk_list done, notices;
    struct tk_alarm close_alarm;
    struct tk_close_timer close_timer;
    struct tk_call *opening;
    int64_t opening_until_ns;
    struct tk_list closing;
    bool is_closing, is_closed;
    char closed_because[200];
    bool round_has_failed; /* reset on connecting, so each outage is logged once */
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

/* Notifications from the driver. `link` is the core's link or its scout. */
void tk_core_resolved(struct tk_core *core, struct tk_link *link, const struct tk_addresses *addresses, int64_t now_ns);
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
void tk_heed(struct tk_core *core, struct tk_news *news, int64_t now_ns);
bool tk_ready(const struct tk_core *core);
bool tk_is_acquire(const struct tk_request *request);
bool tk_is_always_resent(const struct tk_request *request);

struct tk_request *tk_request_new(uint8_t op, struct tk_call *call, int64_t now_ns);
void tk_request_free(struct tk_core *core, struct tk_request *request);
void tk_issue(struct tk_core *core, struct tk_request *request, int64_t now_ns);
void tk_settle(struct tk_core *core, struct tk_request *request, struct tk_ticket *ticket,
               const ticketing_error *error);
void tk_withdraw(struct tk_core *core, struct tk_request *request);
void tk_send_again(struct tk_core *core, int64_t now_ns);
void tk_forget_given_up(struct tk_core *core);
bool tk_undoing(struct tk_core *core, int64_t now_ns);
/*
 * These functions return the request that a reply belongs to, or NULL. tk_answered() also removes
 * the request from the table, so the caller must free it.
 */
struct tk_request *tk_match(struct tk_core *core, uint64_t id, const char *ops);
struct tk_request *tk_answered(struct tk_core *core, uint64_t id, const char *ops);
/*
 * Handles a reply. Returns an error message if the reply is invalid, or NULL otherwise. Sets
 * `leave` if the connection must be dropped.
 */
const char *tk_read_reply(struct tk_core *core, const struct tk_reply *reply, int64_t now_ns, bool *leave);

void tk_set_reply_bound(struct tk_core *core, struct tk_request *request);
void tk_give_up(struct tk_core *core, struct tk_request *request, const ticketing_error *error, int64_t now_ns);
/* Fails a request if the connection is ready but its protocol version lacks the request. May free it. */
void tk_fail_if_server_is_too_old(struct tk_core *core, struct tk_request *request, int64_t now_ns);
void tk_request_due(struct tk_core *core, struct tk_request *request, int64_t now_ns);
bool tk_end_wait_if_over(struct tk_core *core, struct tk_request *request, int64_t now_ns);
ticketing_error tk_wait_timeout(const struct tk_request *request);
void tk_refused(struct tk_core *core, const ticketing_error *error, int64_t now_ns);
void tk_settle_unanswered(struct tk_core *core, const ticketing_error *error, int64_t now_ns);
void tk_opening_failed(struct tk_core *core, const ticketing_error *error, int64_t now_ns);
void tk_abandon_opening(struct tk_core *core, const ticketing_error *error);
void tk_tick_close(struct tk_core *core, int64_t now_ns);
void tk_finish_close(struct tk_core *core, int64_t now_ns);
void tk_finish_close_if_answered(struct tk_core *core, int64_t now_ns);
void tk_end(struct tk_core *core, const char *because, ticketing_lost_reason reason, int64_t now_ns);

/* Callers of these functions must hold a reference to the ticket. */
struct tk_ticket *tk_ticket_keep(struct tk_ticket *ticket);
void tk_ticket_drop(struct tk_ticket *ticket);
ticketing_error tk_lost_error(const struct tk_ticket *ticket);
/*
 * Returns an array of the held tickets in ascending token order, taking a reference to each. Free
 * the array with tk_tickets_free().
 */
struct tk_ticket **tk_tickets_in_order(struct tk_core *core, size_t *count);
void tk_tickets_free(struct tk_ticket **tickets, size_t count);
void tk_granted(struct tk_core *core, struct tk_request *request, uint64_t token, uint32_t waited_ms, int64_t now_ns);
void tk_adopted(struct tk_core *core, struct tk_request *request, uint32_t lease_ms, int64_t now_ns);
/*
 * Copies a ticket of the parent process into a forked child's core. The copy only expires. It is in no
 * table, so nothing is ever sent for it.
 */
struct tk_ticket *tk_ticket_inherit(struct tk_core *core, const struct tk_ticket *parents);
void tk_hand_out(struct tk_ticket *ticket, int64_t now_ns);
void tk_ticket_set_due(struct tk_ticket *ticket);
void tk_ticket_due(struct tk_ticket *ticket, int64_t now_ns);
/* Marks the ticket as lost if it has expired. Returns whether the ticket is lost. */
bool tk_lose_if_over(struct tk_ticket *ticket, int64_t now_ns);
void tk_lose(struct tk_ticket *ticket, ticketing_lost_reason reason);
void tk_prolong(struct tk_ticket *ticket, int64_t queued_ns, uint32_t lease_ms);
void tk_fail_waiting(struct tk_ticket *ticket, const ticketing_error *error);
void tk_ticket_leave(struct tk_ticket *ticket, enum tk_ticket_state state);
void tk_check_tickets(struct tk_core *core, int64_t now_ns);
void tk_dropped(struct tk_core *core, uint64_t token, ticketing_lost_reason reason);
void tk_end_tickets(struct tk_core *core, ticketing_lost_reason reason, bool released_later);

void tk_release(struct tk_ticket *ticket, struct tk_call *call, int64_t now_ns);
void tk_release_answered(struct tk_request *request, bool released, int64_t now_ns);
void tk_release_ended(struct tk_request *request, const ticketing_error *error, int64_t now_ns);

void tk_extend(struct tk_ticket *ticket, uint32_t lease_ms, struct tk_call *call, int64_t now_ns);
void tk_extend_by_itself(struct tk_ticket *ticket, int64_t now_ns);
void tk_send_extend(struct tk_ticket *ticket, uint32_t lease_ms, enum tk_purpose purpose, int64_t now_ns);
void tk_extend_answered(struct tk_request *request, uint32_t lease_ms, int64_t now_ns);
void tk_extend_refused(struct tk_request *request, int64_t now_ns);
void tk_extend_failed(struct tk_request *request, const ticketing_error *error, int64_t now_ns);
ticketing_status tk_hand_over(struct tk_ticket *ticket, char *reference, int64_t now_ns, ticketing_error *error);
void tk_when_lost(struct tk_ticket *ticket, struct tk_call *call, int64_t now_ns);

#endif
