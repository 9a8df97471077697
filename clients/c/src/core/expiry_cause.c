/* Says why a ticket's lease ran out. The answer goes only into messages. */
#include "core.h"

#include <stdio.h>

/* Returns how long the ticket's next deadline is overdue, or 0 if that is mere jitter. */
static int64_t overdue_ns(const struct tk_ticket *ticket, int64_t now_ns)
{
    int64_t due_ns = ticket->extending ? ticket->expires_ns : tk_earlier(ticket->expires_ns, ticket->extend_ns);
    return now_ns - due_ns > TK_OVERDUE_NS ? now_ns - due_ns : 0;
}

void tk_count_lateness(struct tk_ticket *ticket, int64_t now_ns) { ticket->late_ns += overdue_ns(ticket, now_ns); }

void tk_find_expiry_cause(struct tk_ticket *ticket, int64_t now_ns)
{
    tk_count_lateness(ticket, now_ns);
    /* Two blocked steps of half a lease lose a ticket, and make its deadlines a sixth of it late. */
    bool is_late = ticket->late_ns >= ticket->lease_ms * TK_NS_PER_MS / 6;
    bool was_offline = ticket->core->failed_rounds != ticket->failed_rounds_before;
    if (ticket->is_inherited)
        ticket->cause = TK_CAUSE_FORK;
    else if (!ticket->auto_extend && ticket->extending == nullptr)
        ticket->cause = TK_CAUSE_RENEWAL_OFF;
    else if (ticket->auto_extend && is_late && !was_offline)
        ticket->cause = TK_CAUSE_STALLED;
    else
        ticket->cause = TK_CAUSE_UNCONFIRMED;
}

struct tk_cause_text tk_expiry_cause_text(const struct tk_ticket *ticket)
{
    static const struct tk_cause_text texts[] = {
        [TK_CAUSE_NONE] = {""},
        [TK_CAUSE_RENEWAL_OFF] = {": its lease ended, and automatic renewal (auto_extend) is off"},
        [TK_CAUSE_UNCONFIRMED] = {": no renewal was confirmed in time"},
        [TK_CAUSE_LATE_GRANT] = {": its lease had ended when the client read the grant"},
        [TK_CAUSE_FORK] = {": a forked child doesn't renew its parent's ticket"},
    };
    if (ticket->cause != TK_CAUSE_STALLED)
        return texts[ticket->cause];
    struct tk_cause_text late;
    long long tenths = ticket->late_ns / (TK_NS_PER_S / 10); /* "%f" would follow the program's locale. */
    snprintf(late.text, sizeof late.text,
             ": the client ran at least %lld.%lld s late, because the program was blocked or paused", tenths / 10,
             tenths % 10);
    return late;
}
