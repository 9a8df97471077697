#include "core.h"

#include <arpa/inet.h>
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <strings.h>

constexpr char FORMS[] =
    "ticketing://host:port, ticketing://host:port,host:port, ticketings://host:port (TLS) or ticketing+unix:///path";

struct tk_address tk_format_endpoint(const struct tk_endpoint *endpoint)
{
    struct tk_address shown = {""};
    if (endpoint->host[0] == '\0')
        return shown;
    if (endpoint->port == 0)
        snprintf(shown.text, sizeof shown.text, "unix:%s", endpoint->host);
    else
        snprintf(shown.text, sizeof shown.text, strchr(endpoint->host, ':') ? "[%s]:%d" : "%s:%d", endpoint->host,
                 endpoint->port);
    return shown;
}

bool tk_same_endpoint(const struct tk_endpoint *one, const struct tk_endpoint *other)
{
    return one->port == other->port && strcmp(one->host, other->host) == 0;
}

bool tk_same_ip(const union tk_ip *one, const union tk_ip *other)
{
    return memcmp(&one->v6, &other->v6, sizeof one->v6) == 0;
}

bool tk_has_address(const struct tk_addresses *addresses, const union tk_ip *ip)
{
    for (size_t i = 0; i < addresses->count; i++)
        if (tk_same_ip(&addresses->all[i], ip))
            return true;
    return false;
}

bool tk_literal_address(const struct tk_endpoint *endpoint, union tk_ip *ip)
{
    memset(ip, 0, sizeof *ip);
    if (endpoint->port == 0)
        return true;
    if (inet_pton(AF_INET, endpoint->host, &ip->v4.sin_addr) == 1) {
        ip->v4.sin_family = AF_INET;
        return true;
    }
    if (inet_pton(AF_INET6, endpoint->host, &ip->v6.sin6_addr) == 1) {
        ip->v6.sin6_family = AF_INET6;
        return true;
    }
    memset(ip, 0, sizeof *ip);
    return false;
}

bool tk_has_name(const struct tk_endpoint *endpoint)
{
    union tk_ip unused;
    return !tk_literal_address(endpoint, &unused);
}

static bool is_space(char byte) { return byte == ' ' || (byte >= '\t' && byte <= '\r'); }

void tk_trim(const char **text, size_t *size)
{
    for (; *size > 0 && is_space(**text); --*size)
        ++*text;
    while (*size > 0 && is_space((*text)[*size - 1]))
        --*size;
}

static bool is_host(const char *text, size_t size)
{
    for (size_t i = 0; i < size; i++)
        if (!isalnum((unsigned char)text[i]) && (text[i] == '\0' || !strchr("._-", text[i])))
            return false;
    return size > 0;
}

static bool parse_port(const char *text, size_t size, uint16_t *port)
{
    unsigned number = 0;
    for (size_t i = 0; i < size; i++) {
        if (!isdigit((unsigned char)text[i]) || i >= 5)
            return false;
        number = number * 10 + (unsigned)(text[i] - '0');
    }
    *port = (uint16_t)number;
    return number >= 1 && number <= 65535;
}

bool tk_parse_address(const char *text, size_t size, uint16_t default_port, struct tk_endpoint *endpoint)
{
    const char *end = text + size, *host = text, *host_end = memchr(text, ':', size);
    bool is_v6 = size > 0 && *text == '[';
    if (is_v6) {
        host = text + 1;
        host_end = memchr(text, ']', size);
    }
    if (host_end == nullptr)
        host_end = end;
    size_t host_size = (size_t)(host_end - host);
    if (host_size >= sizeof endpoint->host || (is_v6 && host_end == end))
        return false;
    memset(endpoint, 0, sizeof *endpoint);
    memcpy(endpoint->host, host, host_size);
    struct in6_addr address;
    if (is_v6 ? inet_pton(AF_INET6, endpoint->host, &address) != 1 : !is_host(host, host_size))
        return false;
    const char *after = is_v6 ? host_end + 1 : host_end;
    endpoint->port = default_port;
    if (after == end)
        return default_port != 0;
    return *after == ':' && parse_port(after + 1, (size_t)(end - after - 1), &endpoint->port);
}

#define REFUSE(...) (*error = tk_error(TICKETING_INVALID_ARGUMENT, __VA_ARGS__), TICKETING_INVALID_ARGUMENT)

static ticketing_status parse_unix_path(const char *rest, struct tk_target *target, ticketing_error *error)
{
    if (*rest == '~' || *rest == '$')
        return REFUSE("nothing expanded the %c in the URL: write the socket's full path", *rest);
    struct tk_endpoint *endpoint = tk_allocate(sizeof *endpoint);
    size_t size = 0;
    bool is_right = *rest == '/' && rest[1];
    for (; *rest && is_right; rest++) {
        unsigned byte = (unsigned char)*rest;
        if (*rest == '%') {
            is_right = isxdigit((unsigned char)rest[1]) && isxdigit((unsigned char)rest[2]) &&
                       // NOLINTNEXTLINE(bugprone-unchecked-string-to-number-conversion): two digits can't overflow.
                       sscanf(rest + 1, "%2x", &byte) == 1 && byte != 0;
            rest += is_right ? 2 : 0;
        }
        is_right &= size < sizeof endpoint->host - 1;
        if (is_right)
            endpoint->host[size++] = (char)byte;
    }
    if (!is_right) {
        free(endpoint);
        return REFUSE("the URL has no absolute path: use ticketing+unix:///path");
    }
    *target = (struct tk_target){.endpoints = endpoint, .count = 1};
    return TICKETING_OK;
}

static void add_endpoint(struct tk_target *target, const struct tk_endpoint *endpoint)
{
    for (size_t i = 0; i < target->count; i++)
        if (tk_same_endpoint(&target->endpoints[i], endpoint))
            return;
    target->endpoints = tk_reallocate(target->endpoints, (target->count + 1) * sizeof *endpoint);
    target->endpoints[target->count++] = *endpoint;
}

/* Returns the size of the scheme and its "://" at the start of a text, or 0 if there is none. */
static size_t scheme_size(const char *text)
{
    size_t size = 0;
    while (isalnum((unsigned char)text[size]) || (text[size] && strchr("+.-", text[size])))
        size++;
    return size > 0 && strncmp(text + size, "://", 3) == 0 ? size + 3 : 0;
}

/* Adds one address of a list. It may end with a slash and, unless it is the first, repeat the scheme. */
static ticketing_status add_address(const char *text, size_t size, int number, struct tk_target *target,
                                    ticketing_error *error)
{
    const char *scheme = target->tls ? "ticketings://" : "ticketing://";
    tk_trim(&text, &size);
    size_t again = number > 1 && size > 0 ? scheme_size(text) : 0;
    if (again && strncasecmp(text, scheme, again) != 0)
        return REFUSE("the URL mixes schemes: address %d must begin with %s like the first, or have no scheme", number,
                      scheme);
    text += again;
    size -= again;
    if (size > 0 && text[size - 1] == '/')
        size--;
    tk_trim(&text, &size);
    if (memchr(text, '/', size))
        return REFUSE("the URL has a path, which is not allowed: use %s", FORMS);
    struct tk_endpoint endpoint;
    if (!tk_parse_address(text, size, TICKETING_DEFAULT_PORT, &endpoint)) {
        const char *colon = memchr(text, ':', size);
        bool has_colons = colon && *text != '[' && memchr(colon + 1, ':', size - (size_t)(colon + 1 - text));
        return REFUSE("address %d of the URL is not host:port with a port from 1 to 65535%s", number,
                      has_colons ? " (IPv6 in brackets)" : "");
    }
    add_endpoint(target, &endpoint);
    return TICKETING_OK;
}

static ticketing_status parse_addresses(const char *rest, struct tk_target *target, ticketing_error *error)
{
    for (int number = 1;; number++) {
        size_t size = strcspn(rest, ",");
        if (add_address(rest, size, number, target, error) != TICKETING_OK) {
            free(target->endpoints);
            target->endpoints = nullptr;
            return TICKETING_INVALID_ARGUMENT;
        }
        if (rest[size] == '\0')
            return TICKETING_OK;
        rest += size + 1;
    }
}

static bool begins_with_quote(const char *text)
{
    static const char *const quotes[] = {"\"",           "'",           "`", "\xE2\x80\x98", "\xE2\x80\x99",
                                         "\xE2\x80\x9C", "\xE2\x80\x9D"};
    for (size_t i = 0; i < sizeof quotes / sizeof *quotes; i++)
        if (strncmp(text, quotes[i], strlen(quotes[i])) == 0)
            return true;
    return false;
}

/*
 * Parses a server URL. Error messages omit any part of the URL that could be a password. A URL with
 * an unsupported scheme is omitted entirely, because a password could appear anywhere in it.
 */
static ticketing_status parse_trimmed(const char *url, struct tk_target *target, ticketing_error *error)
{
    const char *colon = strstr(url, "://");
    size_t scheme = colon ? (size_t)(colon - url) : 0;
    *target = (struct tk_target){};
    if (begins_with_quote(url))
        return REFUSE("the URL is in quotes: remove them");
    target->tls = scheme == 10 && strncasecmp(url, "ticketings", scheme) == 0;
    bool is_unix = scheme == 14 && strncasecmp(url, "ticketing+unix", scheme) == 0;
    if (!target->tls && !is_unix && (scheme != 9 || strncasecmp(url, "ticketing", scheme) != 0))
        return REFUSE("the URL does not begin with a Ticketing scheme: use %s", FORMS);
    const char *rest = colon + 3;
    if (strpbrk(rest, "?#"))
        return REFUSE("the URL has a query or a fragment, which is not allowed: use %s", FORMS);
    if (is_unix)
        return parse_unix_path(rest, target, error);
    if (strchr(rest, '@'))
        return REFUSE("the URL contains a user or password: pass the secret in the options or in"
                      " TICKETING_SECRET");
    return parse_addresses(rest, target, error);
}

ticketing_status tk_parse_url(const char *url, struct tk_target *target, ticketing_error *error)
{
    size_t size = strlen(url);
    tk_trim(&url, &size);
    if (size >= 3 && memcmp(url, "\xEF\xBB\xBF", 3) == 0) { /* a byte order mark */
        url += 3;
        size -= 3;
        tk_trim(&url, &size);
    }
    char *trimmed = memcpy(tk_allocate(size + 1), url, size);
    ticketing_status status = parse_trimmed(trimmed, target, error);
    free(trimmed);
    return status;
}
