#include "core.h"

#include <stdio.h>
#include <stdlib.h>

struct tk_name *tk_names_get(struct tk_names *names, const char *host)
{
    struct tk_name **place = &names->first;
    while (*place && strcmp((*place)->host, host) != 0)
        place = &(*place)->next;
    if (*place == nullptr) {
        *place = tk_allocate(sizeof **place);
        snprintf((*place)->host, sizeof(*place)->host, "%s", host);
        (*place)->began_ns = TK_NEVER;
    }
    return *place;
}

void tk_names_free(struct tk_names *names)
{
    for (struct tk_name *name = names->first, *next; name; name = next) {
        next = name->next;
        free(name);
    }
}

/* Look-ups. */

int64_t tk_names_look_up(struct tk_names *names, struct tk_name *name, int64_t now_ns)
{
    if (name->began_ns == TK_NEVER) {
        name->began_ns = now_ns;
        name->is_fresh = false;
        name->is_untaken = true;
    }
    if (!names->is_trusted)
        return now_ns + TICKETING_CLIENT_RESOLVE_TIMEOUT_MS * TK_NS_PER_MS;
    return tk_later(now_ns, name->began_ns + TICKETING_CLIENT_RESOLVE_FRESH_MS * TK_NS_PER_MS);
}

struct tk_name *tk_names_take(struct tk_names *names)
{
    struct tk_name *name = names->first;
    while (name && !name->is_untaken)
        name = name->next;
    if (name)
        name->is_untaken = false;
    return name;
}

static bool has_new_address(const struct tk_name *name, const struct tk_addresses *found)
{
    for (size_t i = 0; i < found->count; i++)
        if (!tk_has_address(&name->answer, &found->all[i]))
            return true;
    return false;
}

uint16_t tk_names_ended(struct tk_names *names, struct tk_name *name, const struct tk_addresses *found, int64_t now_ns)
{
    uint16_t skipped_port = found && has_new_address(name, found) ? name->skipped_port : 0;
    names->was_slow |= now_ns - name->began_ns > TICKETING_CLIENT_REFRESH_FIRST_MS * TK_NS_PER_MS;
    if (found)
        name->answer = *found;
    name->is_fresh = found != nullptr;
    name->began_ns = TK_NEVER;
    name->skipped_port = 0;
    name->has_ended = true;
    return skipped_port;
}

/* Only each name's first look-up counts, or a slow name server would hide an outage for ever. */
bool tk_names_awaits_answer(const struct tk_names *names, int64_t now_ns)
{
    int64_t oldest_ns = now_ns - TICKETING_CLIENT_RESOLVE_TIMEOUT_MS * TK_NS_PER_MS;
    for (const struct tk_name *name = names->first; name; name = name->next)
        if (name->skipped_port != 0 && !name->has_ended && name->began_ns > oldest_ns)
            return true;
    return false;
}

bool tk_names_is_kept(struct tk_names *names, const struct tk_attempt *attempt)
{
    if (!tk_is_resolved_name(attempt))
        return false;
    const struct tk_name *name = tk_names_get(names, attempt->endpoint.host);
    return !name->is_fresh || !tk_has_address(&name->answer, &attempt->ip);
}

/* The connection, and look-ups in the background. */

static bool lists_a_name(const struct tk_target *target)
{
    for (size_t i = 0; i < target->count; i++)
        if (tk_has_name(&target->endpoints[i]))
            return true;
    return false;
}

static void schedule_refresh(struct tk_names *names, bool of_all, int64_t now_ns)
{
    int64_t delay_ms = of_all ? TICKETING_CLIENT_REFRESH_MS : TICKETING_CLIENT_REFRESH_FIRST_MS;
    names->refreshes_all = of_all;
    tk_alarm_set(names->deadlines, &names->alarm, TK_OWNER_NAMES, now_ns + delay_ms * TK_NS_PER_MS);
}

void tk_names_served(struct tk_names *names, uint8_t role, int64_t now_ns)
{
    names->is_trusted = role == TICKETING_ROLE_LEADER;
    for (struct tk_name *name = names->first; name; name = name->next)
        name->skipped_port = 0;
    if (!names->is_trusted)
        tk_alarm_clear(names->deadlines, &names->alarm);
    else if (names->alarm.place == 0 && lists_a_name(names->target))
        schedule_refresh(names, names->was_slow, now_ns);
}

void tk_names_lost(struct tk_names *names)
{
    names->has_round_failed = false;
    for (struct tk_name *name = names->first; name; name = name->next)
        name->has_ended = false;
}

void tk_names_refresh(struct tk_names *names, int64_t now_ns)
{
    for (size_t i = 0; i < names->target->count; i++) {
        const struct tk_endpoint *endpoint = &names->target->endpoints[i];
        if (!tk_has_name(endpoint))
            continue;
        struct tk_name *name = tk_names_get(names, endpoint->host);
        if (names->refreshes_all || name->answer.count == 0)
            tk_names_look_up(names, name, now_ns);
    }
    schedule_refresh(names, true, now_ns);
}
