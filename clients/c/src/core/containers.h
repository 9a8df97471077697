/* The core's containers. All of them are intrusive: each element embeds its own links. */
#ifndef TICKETING_CONTAINERS_H
#define TICKETING_CONTAINERS_H

#include <stddef.h>
#include <stdint.h>

constexpr int64_t TK_NEVER = INT64_MAX;
#define TK_CONTAINER(pointer, type, member) ((type *)(void *)((char *)(pointer) - offsetof(type, member)))

/*
 * These functions allocate memory for the client's bookkeeping. They abort the process if memory
 * runs out, because aborting is safer than losing track of a held lock.
 */
void *tk_allocate(size_t size);
void *tk_reallocate(void *memory, size_t size);
char *tk_copy_text(const char *text);

/*
 * A circular doubly linked list. The list head is also a node. An unlinked node points to itself.
 */
struct tk_list {
    struct tk_list *next, *previous;
};

void tk_list_init(struct tk_list *node);
bool tk_list_is_empty(const struct tk_list *list);
void tk_list_append(struct tk_list *list, struct tk_list *node);
/* Unlinks a node from its list. Does nothing if the node is already unlinked. */
void tk_list_remove(struct tk_list *node);
/* Moves everything from one list to the end of another. */
void tk_list_splice(struct tk_list *to, struct tk_list *from);

/* A hash table with integer keys. */
struct tk_entry {
    uint64_t key;
    struct tk_entry *next;
};

struct tk_table {
    struct tk_entry **buckets;
    size_t size, count;
};

void tk_table_add(struct tk_table *table, struct tk_entry *entry);
struct tk_entry *tk_table_find(const struct tk_table *table, uint64_t key);
/* Removes an entry if it is present. */
void tk_table_remove(struct tk_table *table, struct tk_entry *entry);

/* The kinds of object that can own an alarm. */
enum tk_owner { TK_OWNER_REQUEST, TK_OWNER_TICKET, TK_OWNER_LINK, TK_OWNER_NAMES, TK_OWNER_CLOSING };

/*
 * An alarm, embedded in each object that can have a deadline. A zero-initialised alarm never fires.
 */
struct tk_alarm {
    int64_t due_ns;
    uint64_t number;
    size_t place; /* heap index plus one; 0 if not in the heap */
    enum tk_owner owner;
    unsigned stalls; /* how often the client was late for this timeout */
};

/* Keeps all deadlines in one heap, so that the driver needs only one timer. */
struct tk_deadlines {
    struct tk_alarm **heap;
    size_t count, room;
    uint64_t sets;
};

/* Sets the alarm to `due_ns`, which may be TK_NEVER. Replaces any previous deadline. */
void tk_alarm_set(struct tk_deadlines *deadlines, struct tk_alarm *alarm, enum tk_owner owner, int64_t due_ns);
void tk_alarm_clear(struct tk_deadlines *deadlines, struct tk_alarm *alarm);
/* Returns the earliest deadline, or TK_NEVER if there is none. */
int64_t tk_next_due(const struct tk_deadlines *deadlines);
/* Removes and returns the earliest expired alarm. Returns nullptr if no alarm has expired. */
struct tk_alarm *tk_pop_due(struct tk_deadlines *deadlines, int64_t now_ns);
/* Whether the alarm's deadline is so far in the past that the client can't have been running. */
bool tk_alarm_is_overdue(const struct tk_alarm *alarm, int64_t now_ns);
/*
 * Postpones an overdue timeout, and returns whether it did. Reading the socket first is not enough,
 * because the server may be waiting for the client's next step.
 */
bool tk_alarm_allow_for_stall(struct tk_deadlines *deadlines, struct tk_alarm *alarm, int64_t now_ns);

static inline int64_t tk_earlier(int64_t one, int64_t other) { return one < other ? one : other; }

static inline int64_t tk_later(int64_t one, int64_t other) { return one > other ? one : other; }

#endif
