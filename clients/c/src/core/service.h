/* Keeps a client with one service, because two services don't exclude each other's holders. */
#ifndef TICKETING_SERVICE_H
#define TICKETING_SERVICE_H

#include "../wire/wire.h"

struct tk_core;

/* The cluster or single server that last served the client. */
struct tk_service {
    bool is_known, may_move;
    uint8_t fingerprint[TICKETING_FINGERPRINT_BYTES];
    bool met_other, met_own, met_own_leader; /* in this round */
    bool has_guessed;                        /* the round relied on kept addresses, and may have missed this service */
    int64_t leaderless_ns;                   /* since when its nodes have known no leader, or TK_NEVER */
    uint64_t highest_token;
    uint64_t earlier_token; /* the highest of all earlier connections */
};

/* Records a welcome, and returns whether the client may use or follow its node. */
bool tk_service_admits(struct tk_service *service, const uint8_t *fingerprint, uint8_t role, int64_t now_ns);
/* Records that a node with this fingerprint leads, or has named a leader. */
void tk_service_has_leader(struct tk_service *service, const uint8_t *fingerprint);
/* Records a failed round. Returns whether the client has just been allowed to move. */
bool tk_service_on_round_failed(struct tk_service *service, int64_t now_ns);
/* Records that the link's node serves the client, and warns if it may not be the one intended. */
void tk_service_on_connected(struct tk_core *core);
/* Checks a new token. A resent request may get the token of an earlier grant. */
void tk_service_on_granted(struct tk_core *core, uint64_t token, unsigned send_count);

#endif
