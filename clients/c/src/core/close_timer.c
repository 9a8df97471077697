#include "core.h"

constexpr int64_t CLOSE_TIMEOUT_NS = TICKETING_CLIENT_CLOSE_TIMEOUT_MS * TK_NS_PER_MS;
constexpr int64_t CLOSE_TOTAL_NS = 5 * CLOSE_TIMEOUT_NS;
constexpr int64_t CLOSE_TICK_NS = 50 * TK_NS_PER_MS;

struct tk_close_timer tk_close_timer_begin(int64_t now_ns)
{
    return (struct tk_close_timer){.called_ns = now_ns, .due_ns = now_ns, .end_ns = now_ns + CLOSE_TIMEOUT_NS};
}

bool tk_close_timer_tick(struct tk_close_timer *timer, int64_t now_ns)
{
    int64_t late_ns = now_ns - timer->due_ns, limit_ns = timer->called_ns + CLOSE_TOTAL_NS;
    if (timer->due_ns < timer->called_ns + CLOSE_TIMEOUT_NS)
        timer->end_ns += late_ns; /* Even past the limit, or one long stall would leave keys held. */
    else if (timer->failed_rounds < 2 && timer->end_ns < limit_ns)
        timer->end_ns = tk_earlier(timer->end_ns + late_ns, limit_ns);
    timer->due_ns = tk_earlier(now_ns + CLOSE_TICK_NS, timer->end_ns);
    return now_ns < timer->end_ns;
}
