// The tests replace the system's resolver, so that no look-up leaves the process.
#ifndef TEST_RESOLVER_HPP
#define TEST_RESOLVER_HPP

#include <functional>
#include <netdb.h>
#include <string>
#include <vector>

// These objects are never destroyed, because exit handlers look names up too.

// Every name has these addresses.
inline std::vector<std::string> &addresses = *new std::vector<std::string>;
// What getaddrinfo() returns if there are none.
inline int status_without_addresses = EAI_NONAME;
// Runs at the start of each look-up, and gets its name.
inline auto &while_resolving = *new std::function<void(const std::string &)>;

#endif
