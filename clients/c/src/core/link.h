/* Endpoints, settings, and the part of the core that finds a server and keeps the connection. */
#ifndef TICKETING_LINK_H
#define TICKETING_LINK_H

#include "../wire/wire.h"
#include "containers.h"
#include "service.h"
#include "silence.h"

#include <netinet/in.h>
#include <sys/socket.h>

struct tk_acquire_options {
    bool has_lease, has_wait;
    uint32_t lease_ms, wait_ms;
    int auto_extend; /* -1: not set */
};

/* Endpoints. */

struct tk_endpoint {
    char host[TICKETING_ADDRESS_BYTES_MAX + 1]; /* or the path of a Unix socket; empty: no endpoint */
    uint16_t port;                              /* 0: a Unix socket */
};

/* An IP address. The port and the unused bytes are zero, so that two of them can be compared. */
union tk_ip {
    struct sockaddr_in6 v6;
    struct sockaddr_in v4;
    struct sockaddr any;
};

constexpr int TK_ADDRESSES_MAX = 32;

/* The addresses of a host name. */
struct tk_addresses {
    size_t count;
    union tk_ip all[TK_ADDRESSES_MAX];
};

struct tk_target {
    struct tk_endpoint *endpoints;
    size_t count;
    bool tls;
};

struct tk_address {
    char text[TICKETING_ADDRESS_BYTES_MAX + 16];
};

struct tk_address tk_format_endpoint(const struct tk_endpoint *endpoint);
bool tk_same_endpoint(const struct tk_endpoint *one, const struct tk_endpoint *other);
bool tk_same_ip(const union tk_ip *one, const union tk_ip *other);
bool tk_has_address(const struct tk_addresses *addresses, const union tk_ip *ip);
/* Stores the host's address in `ip` if it is an IP address. Returns false if the host is a name. */
bool tk_literal_address(const struct tk_endpoint *endpoint, union tk_ip *ip);
/* Whether the host has to be looked up. */
bool tk_has_name(const struct tk_endpoint *endpoint);
/* Narrows `text` and `size` so that they exclude leading and trailing white space. */
void tk_trim(const char **text, size_t *size);
/* Parses a server URL into `target`. On success, the caller must free `target->endpoints`. */
ticketing_status tk_parse_url(const char *url, struct tk_target *target, ticketing_error *error);
/* Parses `host:port` or `[v6]:port`. If `default_port` is 0, the port is required. */
bool tk_parse_address(const char *text, size_t size, uint16_t default_port, struct tk_endpoint *endpoint);

/* The core's validated settings. */
struct tk_settings {
    struct tk_target target;
    bool uses_default_url; /* neither the program nor TICKETING_URL gave one */
    uint64_t client_id;
    bool has_random_id; /* the library chose `client_id`, so a greeting may change it */
    uint8_t seed[TK_SEED_BYTES];
    char label[TICKETING_LABEL_BYTES];
    char *secret, *key_prefix;
    char secret_source[400]; /* where the secret comes from, as an error says it */
    bool has_fingerprint;
    uint8_t fingerprint[TICKETING_FINGERPRINT_BYTES];
    struct tk_acquire_options defaults;
    int64_t connect_for_ns, reply_timeout_ns;
    bool release_on_close;
    bool observed, logged; /* whether to emit events and log lines */
};

/*
 * Tracks which endpoints have been tried in the current round of connection attempts, and how long
 * to wait before the next round.
 */

struct tk_attempt {
    struct tk_endpoint endpoint;
    union tk_ip ip; /* all zeros for a Unix socket, and for a name that is not resolved yet */
};

struct tk_attempts {
    struct tk_attempt *all;
    size_t count;
};

struct tk_rounds {
    const struct tk_target *target;
    struct tk_endpoint leader, named_by, lost;
    bool has_retried; /* a new leader has got a second attempt in this round */
    bool is_welcomed; /* a server of any role was authenticated in this round */
    bool has_auth_error;
    bool met_follower;
    bool skips_lost; /* the endpoint `lost` is left out, instead of being tried last */
    int extra;       /* how many extra rounds in a row followers have earned; 0 in an ordinary round */
    union tk_ip lost_ip;
    struct tk_attempts queue;  /* what is yet to be tried, the next one last */
    struct tk_attempts tried;  /* what this round doesn't try again */
    struct tk_attempts silent; /* what has timed out since the last ordinary round began */
    int system_error;
    char failures[800];
};

struct tk_backoff {
    const uint8_t *seed;
    uint64_t drawn;
    int step;
};

int64_t tk_backoff_next(struct tk_backoff *backoff);
/* Whether an attempt goes to one of the addresses of a host name. */
bool tk_is_resolved_name(const struct tk_attempt *attempt);
void tk_rounds_begin(struct tk_rounds *rounds);
void tk_rounds_free(struct tk_rounds *rounds);
/* Selects the next endpoint or address of this round. Returns false if none is left. */
bool tk_rounds_next(struct tk_rounds *rounds, struct tk_attempt *next);
/* Tries the addresses of an endpoint's host name next. */
void tk_rounds_resolved(struct tk_rounds *rounds, const struct tk_endpoint *endpoint,
                        const struct tk_addresses *addresses);
/* Records which endpoint leads, and tries it next. `leader` may be empty. */
void tk_rounds_leader_named(struct tk_rounds *rounds, const struct tk_endpoint *leader, const struct tk_endpoint *by);
/* Returns the attempt that was selected last to the front of the queue. */
void tk_rounds_put_back(struct tk_rounds *rounds);
/* Whether there is another endpoint, or another address of this one, which shortens the timeout. */
bool tk_rounds_has_others(const struct tk_rounds *rounds, const struct tk_endpoint *endpoint);
bool tk_rounds_earned_extra(const struct tk_rounds *rounds);
void tk_rounds_failed(struct tk_rounds *rounds, const struct tk_endpoint *endpoint, const ticketing_error *error);
/*
 * Allows an endpoint to be tried again. The client makes at most one such retry per pass through
 * the endpoint list. This prevents an endless loop if two nodes redirect to each other.
 */
void tk_rounds_try_again(struct tk_rounds *rounds, const struct tk_endpoint *endpoint);
void tk_rounds_timed_out(struct tk_rounds *rounds, const struct tk_attempt *attempt);
ticketing_error tk_rounds_result(const struct tk_rounds *rounds);

/*
 * The link is the client's connection manager. It handles one connection at a time, and knows
 * nothing about requests. It reports events to the core by filling in a `struct tk_link_event`.
 */

enum tk_link_state {
    TK_LINK_IDLE,        /* no round is in progress; the next call or the alarm starts one */
    TK_LINK_BACKING_OFF, /* waiting to begin the next round */
    TK_LINK_RESOLVING,   /* waiting for the addresses of a host name */
    TK_LINK_CONNECTING,  /* the driver is connecting, or the greeting is incomplete */
    TK_LINK_HELLO_SENT,  /* waiting for the welcome */
    TK_LINK_LEADERLESS,  /* the node knows of no leader; waiting briefly for an L frame */
    TK_LINK_READY,       /* welcomed by a server that serves requests */
    TK_LINK_ENDED
};

enum tk_link_event_kind {
    TK_LINK_EVENT_NONE,
    TK_LINK_EVENT_REPLY,       /* a reply that is not about the connection itself */
    TK_LINK_EVENT_READY,       /* the connection is ready for requests */
    TK_LINK_EVENT_DOWN,        /* an established connection was lost */
    TK_LINK_EVENT_REFUSED,     /* the server is about to end the connection, and `reply` says why */
    TK_LINK_EVENT_ROUND_FAILED /* every endpoint in the round has failed */
};

struct tk_link_event {
    enum tk_link_event_kind kind;
    struct tk_reply reply;
    ticketing_error error;
};

/* What a server has said about itself, with a valid proof. */
struct tk_welcome {
    uint8_t role;
    uint8_t fingerprint[TICKETING_FINGERPRINT_BYTES];
    struct tk_endpoint leader;
};

/* Offsets in a greeting. */
enum { TK_GREETING_MODE = TICKETING_GREETING_MAGIC_BYTES + 2, TK_GREETING_SLOT };

struct tk_name;
struct tk_names;

struct tk_link {
    struct tk_link *scout;   /* set in the link that carries requests */
    struct tk_link *suspect; /* set in the scout: the link whose leader is silent */
    struct tk_alarm alarm;
    struct tk_deadlines *deadlines;
    const struct tk_settings *settings;
    const size_t *ticket_count; /* how many tickets the client holds; not set in the scout */
    struct tk_names *names;
    struct tk_rounds rounds;
    struct tk_backoff backoff;
    enum tk_link_state state;
    uint64_t serial; /* identifies the connection or connection attempt */
    struct tk_endpoint endpoint;
    struct tk_name *awaited;                            /* in TK_LINK_RESOLVING, from tk_link_resolving() on */
    struct tk_endpoint resolved;                        /* the last one whose addresses a round got */
    union tk_ip ip;                                     /* the address of this connection, as in struct tk_attempt */
    uint64_t id_mask;                                   /* what greetings have changed in a random client id */
    bool is_id_settled;                                 /* the next greeting leaves the id as it is */
    uint32_t hellos;                                    /* also counts the scout's */
    char secret[TICKETING_SECRET_BYTES_MAX + 1];        /* of the latest hello */
    char served_secret[TICKETING_SECRET_BYTES_MAX + 1]; /* of the latest connection that became ready */
    bool falls_back; /* this attempt uses `served_secret`, because the new one was refused */
    bool may_repeat; /* the attempt is made again if the server ends it after a stall of the client */
    uint8_t greeting[TICKETING_GREETING_BYTES], nonce[TICKETING_CLIENT_NONCE_BYTES];
    size_t greeting_size;
    uint8_t frame[TK_REPLY_BYTES_MAX]; /* buffers an incomplete frame */
    size_t frame_size;
    const uint8_t *input; /* received bytes that are not yet parsed */
    size_t input_size;
    uint8_t output[TK_HELLO_BYTES_MAX + 16]; /* a hello, or a ping */
    size_t output_size;
    struct tk_welcome welcome;
    struct tk_service service;
    struct tk_silence silence;
    int64_t ready_ns;
    bool has_replied;      /* a request was answered on this connection, so the next back-off is a short one */
    bool first_connection; /* a connection made in this round would be the first since start */
};

void tk_link_start(struct tk_link *link, int64_t now_ns);
/* Resets the back-off and starts a round at once, unless one is under way. */
void tk_link_reconnect_now(struct tk_link *link, int64_t now_ns);
/* Starts the look-up that the attempt needs, unless it is running, and limits the wait for it. */
void tk_link_resolving(struct tk_link *link, int64_t now_ns);
/* Handles the end of any look-up. If it failed, `found` is nullptr, and `error` says why. */
void tk_link_resolved(struct tk_link *link, struct tk_name *name, const struct tk_addresses *found,
                      const ticketing_error *error, int64_t now_ns, struct tk_link_event *event);
/* Goes on with the last answer for the attempt's host name, which may be empty. */
void tk_link_use_last_answer(struct tk_link *link, int64_t now_ns, struct tk_link_event *event);
/* Starts the round's next attempt: resolving a name, or connecting to an address. */
void tk_link_try_next(struct tk_link *link, int64_t now_ns, struct tk_link_event *event);
void tk_link_schedule_reconnect(struct tk_link *link, int64_t now_ns);
void tk_link_pause_reconnects(struct tk_link *link, int64_t until_ns);
void tk_link_on_not_serving(struct tk_link *link, const char *reason, int64_t now_ns, struct tk_link_event *event);
void tk_link_on_protocol_error(struct tk_link *link, const char *why, int64_t now_ns, struct tk_link_event *event);
void tk_link_close(struct tk_link *link);
/* Closes the current connection or abandons the connection attempt. */
void tk_link_close_with_error(struct tk_link *link, const ticketing_error *error, int64_t now_ns,
                              struct tk_link_event *event);
void tk_link_receive(struct tk_link *link, const uint8_t *data, size_t size, int64_t now_ns,
                     struct tk_link_event *event);
void tk_link_next_event(struct tk_link *link, int64_t now_ns, struct tk_link_event *event);
/* `awaits_reply` says whether any request is pending. */
void tk_link_on_deadline(struct tk_link *link, bool awaits_reply, int64_t now_ns, struct tk_link_event *event);
void tk_link_set_silence_alarm(struct tk_link *link);
/* Whether a connection is open or being opened. */
bool tk_link_is_active(const struct tk_link *link);
/*
 * Handshake functions. They store their result in `event`, or return an error message if the server
 * violated the protocol.
 */
const char *tk_link_read_greeting(struct tk_link *link, int64_t now_ns, struct tk_link_event *event);
const char *tk_link_read_reply(struct tk_link *link, const struct tk_reply *reply, int64_t now_ns,
                               struct tk_link_event *event);
/* Formats an error frame as a human-readable message. */
void tk_describe_error(const struct tk_reply *error, char *text, size_t size);

/* The scout. Its only event is TK_LINK_EVENT_DOWN, when it has made the other link leave its leader. */

void tk_scout_start(struct tk_link *scout, int64_t now_ns);
void tk_scout_stop(struct tk_link *scout);
void tk_scout_on_round_failed(struct tk_link *scout, int64_t now_ns);
bool tk_scout_may_say_hello(const struct tk_link *scout);
void tk_scout_on_welcome(struct tk_link *scout, int64_t now_ns, struct tk_link_event *event);

#endif
