#include "containers.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void *checked(void *memory)
{
    if (memory == nullptr) {
        fputs("ticketing: out of memory\n", stderr);
        abort();
    }
    return memory;
}

void *tk_allocate(size_t size) { return checked(calloc(1, size)); }

void *tk_reallocate(void *memory, size_t size) { return checked(realloc(memory, size)); }

char *tk_copy_text(const char *text) { return text ? checked(strdup(text)) : nullptr; }

void tk_list_init(struct tk_list *node) { node->next = node->previous = node; }

bool tk_list_is_empty(const struct tk_list *list) { return list->next == list; }

void tk_list_append(struct tk_list *list, struct tk_list *node)
{
    node->previous = list->previous;
    node->next = list;
    list->previous->next = node;
    list->previous = node;
}

void tk_list_remove(struct tk_list *node)
{
    node->previous->next = node->next;
    node->next->previous = node->previous;
    tk_list_init(node);
}

void tk_list_splice(struct tk_list *to, struct tk_list *from)
{
    if (tk_list_is_empty(from))
        return;
    from->next->previous = to->previous;
    from->previous->next = to;
    to->previous->next = from->next;
    to->previous = from->previous;
    tk_list_init(from);
}

static struct tk_entry **bucket_of(const struct tk_table *table, uint64_t key)
{
    /*
     * Mix all the bits of the key. Tokens issued by a cluster may differ mainly in their high bits,
     * whereas request ids differ in their low bits.
     */
    return &table->buckets[(key * UINT64_C(0x9e3779b97f4a7c15) >> 32) & (table->size - 1)];
}

static void insert(struct tk_table *table, struct tk_entry *entry)
{
    struct tk_entry **bucket = bucket_of(table, entry->key);
    entry->next = *bucket;
    *bucket = entry;
}

static void grow(struct tk_table *table)
{
    struct tk_table larger = {.size = table->size ? table->size * 2 : 16, .count = table->count};
    larger.buckets = tk_allocate(larger.size * sizeof(struct tk_entry *));
    for (size_t i = 0; i < table->size; i++) {
        for (struct tk_entry *entry = table->buckets[i], *next; entry; entry = next) {
            next = entry->next;
            insert(&larger, entry);
        }
    }
    free(table->buckets);
    *table = larger;
}

void tk_table_add(struct tk_table *table, struct tk_entry *entry)
{
    if (table->count >= table->size)
        grow(table);
    insert(table, entry);
    table->count++;
}

struct tk_entry *tk_table_find(const struct tk_table *table, uint64_t key)
{
    if (table->size == 0)
        return nullptr;
    struct tk_entry *entry = *bucket_of(table, key);
    while (entry && entry->key != key)
        entry = entry->next;
    return entry;
}

void tk_table_remove(struct tk_table *table, struct tk_entry *entry)
{
    if (table->size == 0)
        return;
    for (struct tk_entry **at = bucket_of(table, entry->key); *at; at = &(*at)->next) {
        if (*at == entry) {
            *at = entry->next;
            table->count--;
            return;
        }
    }
}
