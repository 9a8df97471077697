#include "core.h"

constexpr int64_t STALL_ALLOWANCE_NS_MAX = TK_NS_PER_S;
/* Enough for the steps of a TLS connection. A client that is always late must still leave a dead server. */
constexpr int STALLS_MAX = 4;

static bool is_before(const struct tk_alarm *one, const struct tk_alarm *other)
{
    return one->due_ns < other->due_ns || (one->due_ns == other->due_ns && one->number < other->number);
}

static void put(struct tk_deadlines *deadlines, size_t index, struct tk_alarm *alarm)
{
    deadlines->heap[index] = alarm;
    alarm->place = index + 1;
}

/* Sifts an alarm up or down to its place in the heap, starting from the vacant slot at `index`. */
static void sift(struct tk_deadlines *deadlines, size_t index, struct tk_alarm *alarm)
{
    struct tk_alarm **heap = deadlines->heap;
    for (; index > 0 && is_before(alarm, heap[(index - 1) / 2]); index = (index - 1) / 2)
        put(deadlines, index, heap[(index - 1) / 2]);
    for (size_t child; (child = 2 * index + 1) < deadlines->count; index = child) {
        if (child + 1 < deadlines->count && is_before(heap[child + 1], heap[child]))
            child++;
        if (!is_before(heap[child], alarm))
            break;
        put(deadlines, index, heap[child]);
    }
    put(deadlines, index, alarm);
}

void tk_alarm_set(struct tk_deadlines *deadlines, struct tk_alarm *alarm, enum tk_owner owner, int64_t due_ns)
{
    if (due_ns == TK_NEVER) {
        tk_alarm_clear(deadlines, alarm);
        return;
    }
    if (alarm->place == 0) {
        if (deadlines->count == deadlines->room) {
            deadlines->room = deadlines->room ? deadlines->room * 2 : 16;
            deadlines->heap = tk_reallocate(deadlines->heap, deadlines->room * sizeof *deadlines->heap);
        }
        put(deadlines, deadlines->count++, alarm);
    }
    alarm->owner = owner;
    alarm->due_ns = due_ns;
    alarm->number = ++deadlines->sets;
    sift(deadlines, alarm->place - 1, alarm);
}

void tk_alarm_clear(struct tk_deadlines *deadlines, struct tk_alarm *alarm)
{
    if (alarm->place == 0)
        return;
    size_t index = alarm->place - 1;
    struct tk_alarm *last = deadlines->heap[--deadlines->count];
    alarm->place = 0;
    if (last != alarm)
        sift(deadlines, index, last);
}

int64_t tk_next_due(const struct tk_deadlines *deadlines)
{
    return deadlines->count > 0 ? deadlines->heap[0]->due_ns : TK_NEVER;
}

struct tk_alarm *tk_pop_due(struct tk_deadlines *deadlines, int64_t now_ns)
{
    if (tk_next_due(deadlines) > now_ns)
        return nullptr;
    struct tk_alarm *alarm = deadlines->heap[0];
    tk_alarm_clear(deadlines, alarm);
    return alarm;
}

bool tk_alarm_is_overdue(const struct tk_alarm *alarm, int64_t now_ns)
{
    return now_ns - alarm->due_ns > TK_OVERDUE_NS;
}

bool tk_alarm_allow_for_stall(struct tk_deadlines *deadlines, struct tk_alarm *alarm, int64_t now_ns)
{
    if (!tk_alarm_is_overdue(alarm, now_ns) || alarm->stalls >= STALLS_MAX)
        return false;
    alarm->stalls++;
    tk_alarm_set(deadlines, alarm, alarm->owner, now_ns + tk_earlier(now_ns - alarm->due_ns, STALL_ALLOWANCE_NS_MAX));
    return true;
}
