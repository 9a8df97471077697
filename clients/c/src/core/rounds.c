#include "../wire/bytes.h"
#include "core.h"

#include <stdio.h>
#include <stdlib.h>

/*
 * Returns the delay before the next round of connection attempts. The first delay after a reset is
 * 0. Later delays start at 50 ms and double up to 1 s, with 50 % jitter. The jitter is derived from
 * the seed, so it is reproducible.
 */
int64_t tk_backoff_next(struct tk_backoff *backoff)
{
    static const char purpose[] = "back-off";
    uint8_t data[TK_SEED_BYTES + sizeof purpose + 8], *at = data, digest[TK_SHA256_BYTES];
    int step = backoff->step++;
    if (step == 0)
        return 0;
    int64_t base_ms = (int64_t)TICKETING_CLIENT_BACKOFF_MS_MIN << (step > 16 ? 16 : step - 1);
    base_ms = tk_earlier(base_ms, TICKETING_CLIENT_BACKOFF_MS_MAX);
    at = tk_put_bytes(at, backoff->seed, TK_SEED_BYTES);
    at = tk_put_bytes(at, purpose, sizeof purpose - 1);
    at = tk_put(at, ++backoff->drawn, 8);
    tk_sha256(data, (size_t)(at - data), digest);
    int64_t spread_ns = base_ms * TK_NS_PER_MS * TICKETING_CLIENT_BACKOFF_JITTER_PERCENT / 100;
    return base_ms * TK_NS_PER_MS - spread_ns + (int64_t)((uint64_t)tk_get(digest, 4) * (uint64_t)spread_ns >> 31);
}

bool tk_is_resolved_name(const struct tk_attempt *attempt)
{
    return attempt->ip.any.sa_family != AF_UNSPEC && tk_has_name(&attempt->endpoint);
}

static void add(struct tk_attempts *attempts, const struct tk_attempt *attempt)
{
    attempts->all = tk_reallocate(attempts->all, (attempts->count + 1) * sizeof *attempt);
    attempts->all[attempts->count++] = *attempt;
}

static void put_first(struct tk_rounds *rounds, const struct tk_endpoint *endpoint)
{
    struct tk_attempt attempt = {.endpoint = *endpoint};
    if (endpoint->host[0] == '\0')
        return;
    tk_literal_address(endpoint, &attempt.ip);
    add(&rounds->queue, &attempt);
}

static bool is_listed(const struct tk_rounds *rounds, const struct tk_endpoint *endpoint)
{
    for (size_t i = 0; i < rounds->target->count; i++)
        if (tk_same_endpoint(&rounds->target->endpoints[i], endpoint))
            return true;
    return false;
}

/*
 * The last known leader comes first, followed by the configured endpoints in order. If a connection
 * was just lost, its endpoint is tried last. An extra round skips whatever has timed out.
 */
void tk_rounds_begin(struct tk_rounds *rounds)
{
    rounds->tried.count = rounds->queue.count = 0;
    rounds->met_follower = rounds->has_retried = false;
    if (!rounds->skips_lost && is_listed(rounds, &rounds->lost))
        put_first(rounds, &rounds->lost);
    for (size_t i = rounds->target->count; i-- > 0;)
        if (!tk_same_endpoint(&rounds->target->endpoints[i], &rounds->lost))
            put_first(rounds, &rounds->target->endpoints[i]);
    put_first(rounds, &rounds->leader);
    if (rounds->extra > 0) {
        for (size_t i = 0; i < rounds->silent.count; i++)
            add(&rounds->tried, &rounds->silent.all[i]);
        return;
    }
    rounds->silent.count = 0;
    rounds->is_welcomed = rounds->has_auth_error = false;
    rounds->system_error = 0;
    rounds->failures[0] = '\0';
}

void tk_rounds_free(struct tk_rounds *rounds)
{
    free(rounds->queue.all);
    free(rounds->tried.all);
    free(rounds->silent.all);
}

static bool was_tried(const struct tk_rounds *rounds, const struct tk_attempt *attempt)
{
    for (size_t i = 0; i < rounds->tried.count; i++)
        if (tk_same_endpoint(&rounds->tried.all[i].endpoint, &attempt->endpoint) &&
            tk_same_ip(&rounds->tried.all[i].ip, &attempt->ip))
            return true;
    return false;
}

bool tk_rounds_next(struct tk_rounds *rounds, struct tk_attempt *next)
{
    while (rounds->queue.count > 0) {
        *next = rounds->queue.all[--rounds->queue.count];
        if (!was_tried(rounds, next)) {
            add(&rounds->tried, next);
            return true;
        }
    }
    return false;
}

void tk_rounds_put_back(struct tk_rounds *rounds) { add(&rounds->queue, &rounds->tried.all[--rounds->tried.count]); }

/* The addresses are tried in order, except that the one that was lost last comes last. */
void tk_rounds_resolved(struct tk_rounds *rounds, const struct tk_endpoint *endpoint,
                        const struct tk_addresses *addresses)
{
    for (int is_lost = 1; is_lost >= 0; is_lost--)
        for (size_t i = addresses->count; i-- > 0;)
            if (tk_same_ip(&addresses->all[i], &rounds->lost_ip) == is_lost)
                add(&rounds->queue, &(struct tk_attempt){*endpoint, addresses->all[i]});
}

void tk_rounds_leader_named(struct tk_rounds *rounds, const struct tk_endpoint *leader, const struct tk_endpoint *by)
{
    rounds->leader = *leader;
    rounds->named_by = *by;
    put_first(rounds, leader);
}

bool tk_rounds_has_others(const struct tk_rounds *rounds, const struct tk_endpoint *endpoint)
{
    for (size_t i = 0; i < rounds->queue.count; i++) {
        const struct tk_attempt *other = &rounds->queue.all[i];
        if (tk_same_endpoint(&other->endpoint, endpoint) && tk_is_resolved_name(other) && !was_tried(rounds, other))
            return true;
    }
    return rounds->target->count > 1;
}

/* Whether a follower named another endpoint of the URL, which has timed out. */
static bool would_skip_listed_leader(const struct tk_rounds *rounds)
{
    for (size_t i = 0; i < rounds->silent.count; i++)
        if (tk_same_endpoint(&rounds->silent.all[i].endpoint, &rounds->leader))
            return !tk_same_endpoint(&rounds->leader, &rounds->named_by) && is_listed(rounds, &rounds->leader);
    return false;
}

bool tk_rounds_earned_extra(const struct tk_rounds *rounds)
{
    return rounds->met_follower && rounds->extra < TICKETING_CLIENT_EXTRA_ROUNDS_MAX &&
           !would_skip_listed_leader(rounds);
}

void tk_rounds_timed_out(struct tk_rounds *rounds, const struct tk_attempt *attempt) { add(&rounds->silent, attempt); }

void tk_rounds_failed(struct tk_rounds *rounds, const struct tk_endpoint *endpoint, const ticketing_error *error)
{
    size_t used = strlen(rounds->failures);
    char *at = rounds->failures + used;
    size_t room = sizeof rounds->failures - used;
    int written = snprintf(at, room, "%s%s: %s", used ? "; " : "", tk_format_endpoint(endpoint).text, error->text);
    const char *failure = used && room > 2 ? at + 2 : at;
    if (strstr(rounds->failures, failure) < failure) /* Extra rounds repeat the same failures. */
        *at = '\0';
    else if (written > 0 && (size_t)written < room && tk_same_endpoint(endpoint, &rounds->leader) &&
             !is_listed(rounds, endpoint))
        snprintf(at + written, room - (size_t)written,
                 " (named as the leader by %s; if it can't be reached, check the --advertise setting of that"
                 " server)",
                 tk_format_endpoint(&rounds->named_by).text);
    rounds->has_auth_error |= error->status == TICKETING_AUTH;
    if (error->system_error)
        rounds->system_error = error->system_error;
}

void tk_rounds_try_again(struct tk_rounds *rounds, const struct tk_endpoint *endpoint)
{
    struct tk_attempts *tried = &rounds->tried;
    if (endpoint->host[0] == '\0' || rounds->has_retried)
        return;
    rounds->has_retried = true;
    for (size_t i = tried->count; i-- > 0;)
        if (tk_same_endpoint(&tried->all[i].endpoint, endpoint))
            tried->all[i] = tried->all[--tried->count];
}

ticketing_error tk_rounds_result(const struct tk_rounds *rounds)
{
    const char *failures = rounds->failures[0] ? rounds->failures : "no endpoint was left to try";
    ticketing_error error = rounds->has_auth_error && !rounds->is_welcomed
                                ? tk_error(TICKETING_AUTH, "no server accepted this client: %s", failures)
                                : tk_error(TICKETING_CONNECTION, "no server could be reached: %s", failures);
    error.system_error = rounds->system_error;
    return error;
}
