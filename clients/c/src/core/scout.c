/*
 * Asks other nodes who leads, while the client keeps its connection to a silent leader. The scout is
 * a second link. It makes one short connection after another, and never becomes ready.
 */
#include "core.h"

void tk_scout_start(struct tk_link *scout, int64_t now_ns)
{
    struct tk_link_event none;
    scout->rounds.lost = scout->suspect->endpoint;
    scout->rounds.lost_ip = scout->suspect->ip;
    /* A single endpoint may still lead to other nodes: a load balancer, or several addresses. */
    scout->rounds.skips_lost = scout->settings->target.count > 1;
    tk_rounds_begin(&scout->rounds);
    tk_link_try_next(scout, now_ns, &none);
}

void tk_scout_stop(struct tk_link *scout)
{
    tk_link_close(scout);
    scout->suspect->silence.is_scouting = false;
}

static void pause_for(struct tk_link *scout, int keepalive_divisor, int64_t now_ns)
{
    tk_link_close(scout);
    scout->state = TK_LINK_BACKING_OFF;
    tk_alarm_set(scout->deadlines, &scout->alarm, TK_OWNER_LINK,
                 now_ns + scout->suspect->silence.keepalive_ns / keepalive_divisor);
}

void tk_scout_on_round_failed(struct tk_link *scout, int64_t now_ns)
{
    tk_rounds_begin(&scout->rounds);
    pause_for(scout, TICKETING_CLIENT_EARLY_PING_DIVISOR, now_ns);
}

/* A hello to the suspect itself would take over the client's connection. */
bool tk_scout_may_say_hello(const struct tk_link *scout)
{
    return scout->greeting[TK_GREETING_MODE] == TICKETING_MODE_CLUSTER &&
           scout->greeting[TK_GREETING_SLOT] != scout->suspect->greeting[TK_GREETING_SLOT];
}

static void switch_to_leader(struct tk_link *link, const struct tk_endpoint *leader, int64_t now_ns,
                             struct tk_link_event *event)
{
    ticketing_error error =
        tk_error(TICKETING_CONNECTION, "the server is silent, and %s leads now", tk_format_endpoint(leader).text);
    tk_rounds_leader_named(&link->rounds, leader, &link->endpoint);
    tk_link_close_with_error(link, &error, now_ns, event);
    link->backoff.step = 0;
}

void tk_scout_on_welcome(struct tk_link *scout, int64_t now_ns, struct tk_link_event *event)
{
    struct tk_link *suspect = scout->suspect;
    const struct tk_welcome *welcome = &scout->welcome;
    bool is_ours = memcmp(welcome->fingerprint, suspect->welcome.fingerprint, sizeof welcome->fingerprint) == 0;
    if (!is_ours || (welcome->role != TICKETING_ROLE_LEADER && welcome->role != TICKETING_ROLE_FOLLOWER)) {
        tk_link_try_next(scout, now_ns, event);
    } else if (welcome->role == TICKETING_ROLE_LEADER) {
        /* The endpoint is known to work, unlike the node's own address, unless it is shared. */
        bool is_shared = tk_same_endpoint(&scout->endpoint, &suspect->endpoint);
        switch_to_leader(suspect, is_shared && welcome->leader.host[0] ? &welcome->leader : &scout->endpoint, now_ns,
                         event);
    } else if (!tk_same_endpoint(&welcome->leader, &suspect->welcome.leader)) {
        switch_to_leader(suspect, &welcome->leader, now_ns, event);
    } else {
        pause_for(scout, TICKETING_CLIENT_SCOUT_DIVISOR, now_ns);
    }
}
