/*
 * Resolves host names, sets up connections and TLS, and turns socket errors into readable messages.
 * Name resolution is the only blocking operation.
 */
#ifndef TICKETING_TRANSPORT_H
#define TICKETING_TRANSPORT_H

#include "core/core.h"
#include "descriptors.h"

#ifndef MSG_NOSIGNAL
#define MSG_NOSIGNAL 0 /* Such systems have SO_NOSIGPIPE instead. */
#endif

/* The settings and state that outlast a connection. */
struct tk_transport {
    bool uses_tls;
    struct tk_tls_context *tls;
    /* The descriptor that the program's loop saw last. A new socket avoids it, so that the loop notices. */
    int shown_fd;
};

enum tk_stream_state { TK_STREAM_CLOSED, TK_STREAM_CONNECTING, TK_STREAM_HANDSHAKING, TK_STREAM_OPEN };

struct tk_stream {
    enum tk_stream_state state;
    int fd;
    struct tk_identity identity;
    struct tk_endpoint endpoint;
    struct tk_tls *tls;
    bool wants_write; /* TLS must write before it can continue */
    bool has_read;
};

/* Resolves a host name. This blocks. On failure, these two functions return false and set `error`. */
bool tk_resolve(const char *host, struct tk_addresses *found, ticketing_error *error);
/* Starts connecting to one address of an endpoint. */
bool tk_stream_open(struct tk_stream *stream, const struct tk_transport *transport, const struct tk_endpoint *endpoint,
                    const union tk_ip *ip, ticketing_error *error);
/*
 * Advances a connection attempt. Returns 1 if the stream is open, 0 if it is still connecting, or
 * -1 on failure.
 */
int tk_stream_advance(struct tk_stream *stream, const struct tk_transport *transport, ticketing_error *error);
/*
 * These functions return the number of bytes transferred, or 0 if they would block. On failure,
 * they set `error` and return -1.
 */
int tk_stream_read(struct tk_stream *stream, uint8_t *data, size_t size, ticketing_error *error);
int tk_stream_write(struct tk_stream *stream, const uint8_t *data, size_t size, ticketing_error *error);
/* Closes the descriptor without sending anything more to the peer. */
void tk_stream_close(struct tk_stream *stream);

struct tk_quoted tk_system_text(int number);
ticketing_error tk_system_error(int number);

/*
 * TLS support. In builds without OpenSSL, tk_tls_context_new() fails and the other functions are
 * stubs. The context must be freed even if tk_tls_context_new() fails.
 */
ticketing_status tk_tls_context_new(const ticketing_options *options, struct tk_tls_context **context,
                                    ticketing_error *error);
void tk_tls_context_free(struct tk_tls_context *context);
/* Reads the TLS files again. Returns false if one can't be used, and keeps its last good content. */
bool tk_tls_reload(struct tk_tls_context *context, ticketing_error *error);
struct tk_tls *tk_tls_new(struct tk_tls_context *context, int fd, const char *host);
int tk_tls_handshake(struct tk_tls *tls, bool *wants_write, ticketing_error *error);
int tk_tls_read(struct tk_tls *tls, uint8_t *data, size_t size, bool *wants_write, ticketing_error *error);
int tk_tls_write(struct tk_tls *tls, const uint8_t *data, size_t size, bool *wants_write, ticketing_error *error);
void tk_tls_free(struct tk_tls *tls);

#endif
