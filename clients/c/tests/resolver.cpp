#include "resolver.hpp"

#include <arpa/inet.h>
#include <utility>

// The shared library finds these functions only if the program exports them.
#define EXPORTED extern "C" [[gnu::visibility("default")]]

EXPORTED int getaddrinfo(const char *name, const char *, const addrinfo *, addrinfo **found)
{
    if (while_resolving)
        while_resolving(name);
    *found = nullptr;
    for (const std::string &text : addresses) {
        auto *address = new sockaddr_in{AF_INET, 0, {}, {}};
        inet_pton(AF_INET, text.c_str(), &address->sin_addr);
        *found =
            new addrinfo{0, AF_INET, SOCK_STREAM, 0, sizeof *address, reinterpret_cast<sockaddr *>(address), {}, {}};
        found = &(*found)->ai_next;
    }
    return addresses.empty() ? status_without_addresses : 0;
}

EXPORTED void freeaddrinfo(addrinfo *first) noexcept
{
    while (first) {
        delete reinterpret_cast<sockaddr_in *>(first->ai_addr);
        delete std::exchange(first, first->ai_next);
    }
}
