/* Decides how long closing waits for a server. */
#ifndef TICKETING_CLOSE_TIMER_H
#define TICKETING_CLOSE_TIMER_H

#include <stdint.h>

/* Counts the time in short ticks, because only a late timer shows a stall. */
struct tk_close_timer {
    int64_t called_ns, due_ns, end_ns;
    unsigned failed_rounds; /* the first doesn't count, because it may have begun before the call */
};

struct tk_close_timer tk_close_timer_begin(int64_t now_ns);
/* Sets `due_ns` to the next tick, and returns whether any time is left. */
bool tk_close_timer_tick(struct tk_close_timer *timer, int64_t now_ns);

#endif
