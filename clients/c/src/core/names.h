/* Remembers the addresses of host names, so that a failover doesn't need the name server. */
#ifndef TICKETING_NAMES_H
#define TICKETING_NAMES_H

#include "link.h"

/* What the client knows about one host name. It lives as long as the core. */
struct tk_name {
    struct tk_name *next;
    char host[TICKETING_ADDRESS_BYTES_MAX + 1];
    struct tk_addresses answer; /* from the last look-up that succeeded */
    bool is_fresh;              /* `answer` is from the latest look-up, and no other is running */
    int64_t began_ns;           /* when the running look-up began, or TK_NEVER */
    bool is_untaken;            /* the driver has yet to learn of the running look-up */
    uint16_t skipped_port;      /* of the attempt that stopped waiting for the running look-up, or 0 */
    bool has_ended;             /* a look-up has ended since the client last lost its connection */
};

/* Runs at most one look-up for each name, and keeps each name's last answer. */
struct tk_names {
    const struct tk_target *target;
    struct tk_deadlines *deadlines;
    struct tk_alarm alarm;
    struct tk_name *first;
    bool was_slow;
    bool refreshes_all;    /* the next refresh includes the names that have an answer */
    bool is_trusted;       /* kept addresses may be used; only a cluster's fingerprint can vouch for them */
    bool has_round_failed; /* since the client last lost its connection */
};

/* Returns the record of a host name, which is empty at first. */
struct tk_name *tk_names_get(struct tk_names *names, const char *host);
void tk_names_free(struct tk_names *names);

/* Starts a look-up unless one is running, and returns until when to wait for it. */
int64_t tk_names_look_up(struct tk_names *names, struct tk_name *name, int64_t now_ns);
/* Returns a name whose look-up has started, or nullptr. Each look-up is returned once. */
struct tk_name *tk_names_take(struct tk_names *names);
/*
 * Records the end of a look-up, however late. `found` is nullptr if it failed. If an attempt skipped the
 * look-up, and it has a new address, returns that attempt's port, and otherwise 0.
 */
uint16_t tk_names_ended(struct tk_names *names, struct tk_name *name, const struct tk_addresses *found, int64_t now_ns);
/* Whether a skipped look-up may still answer in time, so that no round has failed. */
bool tk_names_awaits_answer(const struct tk_names *names, int64_t now_ns);
/* Whether an attempt has an address that its name's latest look-up didn't give. */
bool tk_names_is_kept(struct tk_names *names, const struct tk_attempt *attempt);

/* Records that a server has accepted the client. */
void tk_names_served(struct tk_names *names, uint8_t role, int64_t now_ns);
/* Records that the connection to that server has ended. */
void tk_names_lost(struct tk_names *names);
/* Looks up the URL's names in the background. This is what the alarm does. */
void tk_names_refresh(struct tk_names *names, int64_t now_ns);

#endif
