/* Decides what to do about a connection on which nothing arrives. */
#ifndef TICKETING_SILENCE_H
#define TICKETING_SILENCE_H

#include <stdint.h>

enum tk_silence_action { TK_SILENCE_WAIT, TK_SILENCE_PING, TK_SILENCE_SCOUT, TK_SILENCE_DEAD };

/* Watches one connection, from its welcome onwards. A time that is not set is TK_NEVER. */
struct tk_silence {
    int64_t keepalive_ns;
    bool is_leader, is_scouting;
    int64_t received_ns, sent_ns;
    int64_t pinged_ns; /* when the unanswered keep-alive ping was queued */
    int64_t asked_ns;  /* when a leader was sent the first request after it last spoke; a ping clears it */
    int64_t due_ns;
    int64_t returned_ns;        /* the welcome, if the client was served before; scouts then wait for a reply */
    int64_t stalled_silence_ns; /* the beginning of the silence in which a timer was late */
    int64_t grace_until_ns;
};

struct tk_silence tk_silence_begin(uint16_t keepalive_s, bool is_leader, int64_t now_ns);
/* Records that requests were written. Returns whether the next deadline may have become earlier. */
bool tk_silence_on_write(struct tk_silence *silence, int64_t now_ns);
/* Returns when to call tk_silence_poll(). Received bytes only postpone that, so they need no timer. */
int64_t tk_silence_next_due(struct tk_silence *silence);
enum tk_silence_action tk_silence_poll(struct tk_silence *silence, bool awaits_reply, int64_t now_ns);
/* Whether the client is waiting for proof that the connection still works. */
bool tk_silence_may_be_dead(const struct tk_silence *silence);

#endif
