#ifndef TICKETING_TESTS_POOL_H
#define TICKETING_TESTS_POOL_H

__attribute__((visibility("default"))) void join_in_library_destructor(void (*join)(void *));

#endif
