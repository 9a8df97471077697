#ifndef TICKETING_TESTS_POOL_H
#define TICKETING_TESTS_POOL_H

[[gnu::visibility("default")]] void join_in_library_destructor(void (*join)(void *));

#endif
