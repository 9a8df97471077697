// What the adapter reads about itself in /proc.
#ifndef ADAPTER_PROCESS_HPP
#define ADAPTER_PROCESS_HPP

#include <vector>

// Waits until the given thread blocks or exits. This ensures that client calls start in the order
// in which the harness requested them.
void wait_until_blocked(long thread_id);
// Counts this process's threads and sockets.
std::vector<int> counts();

#endif
