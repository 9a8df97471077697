/*
 * Warns of long waits, once for each key. Keys are compared by a 64-bit hash, because a collision
 * could only change a warning.
 */
#include "core.h"

#include <stdlib.h>

/* The calls that have waited long for one key. */
struct tk_backlog {
    struct tk_entry entry;
    size_t count;
};

/* One key of a ticket that was held when the index was made. */
struct tk_held_key {
    struct tk_entry entry;
    uint64_t token;
    struct tk_held_key *other; /* of another holder of the key */
};

/* FNV-1a. */
static uint64_t hash_of(const ticketing_key *key)
{
    uint64_t hash = UINT64_C(0xcbf29ce484222325);
    for (size_t i = 0; i < key->size; i++)
        hash = (hash ^ ((const uint8_t *)key->data)[i]) * UINT64_C(0x100000001b3);
    return hash;
}

static struct tk_held_key *first_holder(const struct tk_waits *waits, uint64_t hash)
{
    struct tk_entry *entry = tk_table_find(&waits->held, hash);
    return entry ? TK_CONTAINER(entry, struct tk_held_key, entry) : nullptr;
}

static void index_held_keys(struct tk_core *core, int64_t now_ns)
{
    struct tk_waits *waits = &core->waits;
    size_t count, key_count = 0;
    struct tk_ticket **tickets = tk_tickets_in_order(core, &count);
    for (size_t i = 0; i < count; i++)
        key_count += tickets[i]->keys->count;
    free(waits->held.buckets);
    free(waits->held_keys);
    waits->held = (struct tk_table){};
    waits->indexed_ns = now_ns;
    struct tk_held_key *key = waits->held_keys = tk_allocate((key_count + 1) * sizeof *key);
    for (size_t i = count; i-- > 0;) { /* The oldest holder of a key ends up first. */
        for (size_t j = 0; j < tickets[i]->keys->count; j++, key++) {
            key->entry.key = hash_of(&tickets[i]->keys->sent[j]);
            key->token = tickets[i]->entry.key;
            key->other = first_holder(waits, key->entry.key);
            if (key->other)
                tk_table_remove(&waits->held, &key->other->entry);
            tk_table_add(&waits->held, &key->entry);
        }
    }
    tk_tickets_free(tickets, count);
}

/*
 * Whether one of the request's keys has been held since before the call. Threads that take turns
 * don't count. An index serves all calls that are older than it, so grants need not update it, and it
 * is made at most once in the time that a long wait takes.
 */
static bool holds_a_key_of(struct tk_core *core, const struct tk_request *request, int64_t now_ns)
{
    if (core->waits.indexed_ns <= request->called_ns)
        index_held_keys(core, now_ns);
    for (size_t i = 0; i < request->keys->count; i++) {
        for (struct tk_held_key *key = first_holder(&core->waits, hash_of(&request->keys->sent[i])); key;
             key = key->other) {
            struct tk_entry *entry = tk_table_find(&core->tickets, key->token);
            const struct tk_ticket *ticket = entry ? TK_CONTAINER(entry, struct tk_ticket, entry) : nullptr;
            if (ticket && ticket->state == TK_HELD && ticket->granted_ns <= request->called_ns)
                return true;
        }
    }
    return false;
}

void tk_long_wait_began(struct tk_core *core, struct tk_request *request, int64_t now_ns)
{
    uint64_t hash = hash_of(&request->keys->sent[0]);
    struct tk_entry *entry = tk_table_find(&core->waits.backlogs, hash);
    request->backlog = entry ? TK_CONTAINER(entry, struct tk_backlog, entry) : tk_allocate(sizeof *request->backlog);
    if (request->backlog->count++ > 0)
        return;
    request->backlog->entry.key = hash;
    tk_table_add(&core->waits.backlogs, &request->backlog->entry);
    tk_log(core, TICKETING_LOG_WARNING, "still waiting for %s after %lld s%s", tk_quote(request->keys).text,
           (long long)((now_ns - request->called_ns) / TK_NS_PER_S),
           holds_a_key_of(core, request, now_ns) ? ", which this client holds itself (locks are not reentrant)" : "");
}

void tk_long_wait_ended(struct tk_core *core, struct tk_request *request)
{
    if (--request->backlog->count == 0) {
        tk_table_remove(&core->waits.backlogs, &request->backlog->entry);
        free(request->backlog);
    }
    request->backlog = nullptr;
}

void tk_waits_free(struct tk_waits *waits)
{
    free(waits->backlogs.buckets);
    free(waits->held.buckets);
    free(waits->held_keys);
}
