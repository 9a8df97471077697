#include "transport.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdio.h>
#include <sys/un.h>
#include <unistd.h>

/* The kernel drops the connection if sent data stays unacknowledged for this long. */
/* It also ends a connection to a live server that has paused reading, so it must be long. */
[[maybe_unused]] constexpr int USER_TIMEOUT_MS = 120000;

struct tk_quoted tk_system_text(int number)
{
    struct tk_quoted message = {"unknown error"};
#ifdef __GLIBC__
    char text[200];
    snprintf(message.text, sizeof message.text, "%s", strerror_r(number, text, sizeof text));
#else
    strerror_r(number, message.text, sizeof message.text);
#endif
    return message;
}

ticketing_error tk_system_error(int number)
{
    const char *hint = number == ECONNREFUSED || number == ENOENT ? " (is a server running there?)" : "";
    ticketing_error error = tk_error(TICKETING_CONNECTION, "%s%s", tk_system_text(number).text, hint);
    error.system_error = number;
    return error;
}

static bool fail(ticketing_error *error, int number)
{
    *error = tk_system_error(number);
    return false;
}

static void add_address(struct tk_addresses *found, const struct addrinfo *one)
{
    union tk_ip ip;
    if (found->count == TK_ADDRESSES_MAX || one->ai_addrlen > sizeof ip)
        return;
    memset(&ip, 0, sizeof ip);
    memcpy(&ip, one->ai_addr, one->ai_addrlen);
    if (!tk_has_address(found, &ip))
        found->all[found->count++] = ip;
}

bool tk_resolve(const char *host, struct tk_addresses *found, ticketing_error *error)
{
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *first = nullptr;
    int failed = getaddrinfo(host, nullptr, &hints, &first);
    int number = failed == EAI_SYSTEM ? errno : 0;
    found->count = 0;
    if (failed == 0) {
        for (const struct addrinfo *one = first; one; one = one->ai_next)
            add_address(found, one);
        freeaddrinfo(first);
    }
    if (found->count > 0)
        return true;
    *error = tk_error(TICKETING_CONNECTION, "the name does not resolve: %s (check the URL)",
                      gai_strerror(failed ? failed : EAI_NONAME));
    error->system_error = number;
    return false;
}

/*
 * Starts connecting to an address. Returns false and sets `errno` if the attempt fails immediately.
 */
static bool dial(struct tk_stream *stream, const struct tk_transport *transport, const struct sockaddr *address,
                 socklen_t size)
{
    stream->fd = tk_open_socket(address->sa_family, transport->shown_fd);
    if (stream->fd < 0)
        return false;
    stream->identity = tk_identify(stream->fd);
    if (address->sa_family != AF_UNIX) {
        int one = 1;
        setsockopt(stream->fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
#ifdef TCP_USER_TIMEOUT
        int timeout_ms = USER_TIMEOUT_MS;
        setsockopt(stream->fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &timeout_ms, sizeof timeout_ms);
#endif
    }
#ifdef SO_NOSIGPIPE
    int yes = 1;
    setsockopt(stream->fd, SOL_SOCKET, SO_NOSIGPIPE, &yes, sizeof yes);
#endif
    stream->state = TK_STREAM_CONNECTING;
    return connect(stream->fd, address, size) == 0 || errno == EINPROGRESS || errno == EINTR;
}

static bool dial_unix(struct tk_stream *stream, const struct tk_transport *transport, ticketing_error *error)
{
    struct sockaddr_un address = {.sun_family = AF_UNIX};
    size_t size = strlen(stream->endpoint.host);
    if (size >= sizeof address.sun_path)
        return fail(error, ENAMETOOLONG);
    memcpy(address.sun_path, stream->endpoint.host, size);
    return dial(stream, transport, (struct sockaddr *)&address, sizeof address) || fail(error, errno);
}

bool tk_stream_open(struct tk_stream *stream, const struct tk_transport *transport, const struct tk_endpoint *endpoint,
                    const union tk_ip *ip, ticketing_error *error)
{
    *stream = (struct tk_stream){.fd = -1, .endpoint = *endpoint};
    if (endpoint->port == 0)
        return dial_unix(stream, transport, error);
    union tk_ip address = *ip;
    bool is_v4 = ip->any.sa_family == AF_INET;
    *(is_v4 ? &address.v4.sin_port : &address.v6.sin6_port) = htons(endpoint->port);
    return dial(stream, transport, &address.any, is_v4 ? sizeof address.v4 : sizeof address.v6) || fail(error, errno);
}

/* Returns 1 if connected, 0 if still connecting, or -1 on failure. */
static int await_connection(struct tk_stream *stream, ticketing_error *error)
{
    struct pollfd watched = {.fd = stream->fd, .events = POLLOUT};
    int number = 0;
    socklen_t size = sizeof number;
    if (poll(&watched, 1, 0) <= 0)
        return 0;
    if (getsockopt(stream->fd, SOL_SOCKET, SO_ERROR, &number, &size) == 0 && number == 0)
        return 1;
    *error = tk_system_error(number ? number : errno);
    return -1;
}

int tk_stream_advance(struct tk_stream *stream, const struct tk_transport *transport, ticketing_error *error)
{
    if (stream->state == TK_STREAM_CONNECTING) {
        int connected = await_connection(stream, error);
        if (connected <= 0)
            return connected;
        stream->state = transport->uses_tls ? TK_STREAM_HANDSHAKING : TK_STREAM_OPEN;
        if (transport->uses_tls)
            stream->tls = tk_tls_new(transport->tls, stream->fd, stream->endpoint.host);
    }
    if (stream->state == TK_STREAM_HANDSHAKING) {
        int done = tk_tls_handshake(stream->tls, &stream->wants_write, error);
        if (done <= 0)
            return done;
        stream->state = TK_STREAM_OPEN;
    }
    return 1;
}

static bool should_retry(int number) { return number == EAGAIN || number == EWOULDBLOCK || number == EINTR; }

int tk_stream_read(struct tk_stream *stream, uint8_t *data, size_t size, ticketing_error *error)
{
    if (stream->tls) {
        int moved = tk_tls_read(stream->tls, data, size, &stream->wants_write, error);
        if (moved < 0 && !stream->has_read)
            strncat(error->text, " (if it asks for a certificate, give one in the options)",
                    sizeof error->text - strlen(error->text) - 1);
        stream->has_read |= moved > 0;
        return moved;
    }
    ssize_t moved = recv(stream->fd, data, size, 0);
    if (moved > 0)
        return (int)moved;
    if (moved < 0 && should_retry(errno))
        return 0;
    *error = moved == 0 ? tk_error(TICKETING_CONNECTION, "the server closed the connection") : tk_system_error(errno);
    return -1;
}

int tk_stream_write(struct tk_stream *stream, const uint8_t *data, size_t size, ticketing_error *error)
{
    if (stream->tls)
        return tk_tls_write(stream->tls, data, size, &stream->wants_write, error);
    ssize_t moved = send(stream->fd, data, size, MSG_NOSIGNAL);
    if (moved >= 0)
        return (int)moved;
    return should_retry(errno) ? 0 : (fail(error, errno) ? 0 : -1);
}

void tk_stream_close(struct tk_stream *stream)
{
    if (stream->tls)
        tk_tls_free(stream->tls);
    if (stream->fd >= 0)
        close(stream->fd);
    *stream = (struct tk_stream){.fd = -1};
}
