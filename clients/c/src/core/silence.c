#include "core.h"

struct tk_silence tk_silence_begin(uint16_t keepalive_s, bool is_leader, int64_t now_ns)
{
    return (struct tk_silence){.keepalive_ns = keepalive_s * TK_NS_PER_S,
                               .is_leader = is_leader,
                               .received_ns = now_ns,
                               .sent_ns = now_ns,
                               .pinged_ns = TK_NEVER,
                               .asked_ns = TK_NEVER,
                               .returned_ns = TK_NEVER,
                               .stalled_silence_ns = TK_NEVER};
}

bool tk_silence_on_write(struct tk_silence *silence, int64_t now_ns)
{
    bool is_first = silence->is_leader && silence->asked_ns == TK_NEVER;
    silence->sent_ns = now_ns;
    if (is_first || silence->asked_ns <= silence->received_ns)
        silence->asked_ns = now_ns;
    return is_first;
}

static int64_t early_ns(const struct tk_silence *silence)
{
    return silence->keepalive_ns / TICKETING_CLIENT_EARLY_PING_DIVISOR;
}

static int64_t dead_at(const struct tk_silence *silence)
{
    return silence->received_ns + TICKETING_SILENCE_KEEPALIVES * silence->keepalive_ns;
}

static int64_t ping_at(const struct tk_silence *silence)
{
    if (silence->pinged_ns != TK_NEVER)
        return TK_NEVER;
    return tk_earlier(silence->received_ns, silence->sent_ns) + silence->keepalive_ns;
}

static int64_t early_ping_at(const struct tk_silence *silence)
{
    if (silence->pinged_ns != TK_NEVER || silence->asked_ns == TK_NEVER)
        return TK_NEVER;
    return tk_later(silence->asked_ns, silence->received_ns) + early_ns(silence);
}

static int64_t scout_at(const struct tk_silence *silence)
{
    if (silence->pinged_ns == TK_NEVER || silence->is_scouting || !silence->is_leader ||
        silence->received_ns == silence->returned_ns)
        return TK_NEVER;
    return tk_later(silence->pinged_ns, silence->received_ns) + silence->keepalive_ns / TICKETING_CLIENT_SCOUT_DIVISOR;
}

int64_t tk_silence_next_due(struct tk_silence *silence)
{
    int64_t ping_ns = tk_earlier(ping_at(silence), early_ping_at(silence));
    int64_t due_ns = tk_earlier(ping_ns, tk_earlier(scout_at(silence), dead_at(silence)));
    return silence->due_ns = tk_later(due_ns, silence->grace_until_ns);
}

/* Allows for a timer so late that the client was stopped, or not called, with bytes perhaps unread. */
static bool allow_for_stall(struct tk_silence *silence, int64_t now_ns)
{
    bool is_late = silence->is_leader && now_ns - silence->due_ns > early_ns(silence);
    if (!is_late || silence->stalled_silence_ns == silence->received_ns)
        return false;
    silence->stalled_silence_ns = silence->received_ns;
    silence->grace_until_ns = now_ns + early_ns(silence);
    return true;
}

enum tk_silence_action tk_silence_poll(struct tk_silence *silence, bool awaits_reply, int64_t now_ns)
{
    bool is_dead = now_ns >= dead_at(silence), is_early = now_ns >= early_ping_at(silence);
    if (is_dead || now_ns >= scout_at(silence)) {
        if (allow_for_stall(silence, now_ns))
            return TK_SILENCE_WAIT;
        silence->is_scouting = true;
        return is_dead ? TK_SILENCE_DEAD : TK_SILENCE_SCOUT;
    }
    if (now_ns >= ping_at(silence) || (is_early && awaits_reply)) {
        silence->pinged_ns = silence->sent_ns = now_ns;
        silence->asked_ns = TK_NEVER;
        return TK_SILENCE_PING;
    }
    if (is_early)
        silence->asked_ns = TK_NEVER;
    return TK_SILENCE_WAIT;
}

bool tk_silence_may_be_dead(const struct tk_silence *silence)
{
    return silence->pinged_ns != TK_NEVER || silence->stalled_silence_ns == silence->received_ns;
}
