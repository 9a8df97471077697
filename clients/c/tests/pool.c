/* A thread pool in a shared library of its own, whose destructor runs after that of Ticketing. */
#include "pool.h"

#include <stddef.h>

static void (*join_workers)(void *);

void join_in_library_destructor(void (*join)(void *)) { join_workers = join; }

[[gnu::destructor]] static void destroy_pool()
{
    if (join_workers)
        join_workers(nullptr);
}
