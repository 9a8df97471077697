// The tests replace the system's resolver, so that no look-up leaves the process.
#ifndef TEST_RESOLVER_HPP
#define TEST_RESOLVER_HPP

#include <functional>
#include <netdb.h>
#include <string>
#include <vector>

// Every name has these addresses.
inline std::vector<std::string> addresses;
// What getaddrinfo() returns if there are none.
inline int status_without_addresses = EAI_NONAME;
// Runs at the start of each look-up, and gets its name.
inline std::function<void(const std::string &)> while_resolving;

#endif
