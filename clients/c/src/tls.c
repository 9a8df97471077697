#include "transport.h"

#ifndef TICKETING_WITH_OPENSSL

ticketing_status tk_tls_context_new(const ticketing_options *, struct tk_tls_context **context, ticketing_error *error)
{
    *context = nullptr;
    *error = tk_error(TICKETING_INVALID_ARGUMENT, "this build of libticketing has no TLS: build it with"
                                                  " -DTICKETING_OPENSSL=ON");
    return error->status;
}

void tk_tls_context_free(struct tk_tls_context *) {}

bool tk_tls_reload(struct tk_tls_context *, ticketing_error *) { return true; }

struct tk_tls *tk_tls_new(struct tk_tls_context *, int, const char *) { return nullptr; }

int tk_tls_handshake(struct tk_tls *, bool *, ticketing_error *) { return -1; }

int tk_tls_read(struct tk_tls *, uint8_t *, size_t, bool *, ticketing_error *) { return -1; }

int tk_tls_write(struct tk_tls *, const uint8_t *, size_t, bool *, ticketing_error *) { return -1; }

void tk_tls_free(struct tk_tls *) {}

#else

#include "openssl_lifetime.h"
#include "pem.h"

#include <arpa/inet.h>
#include <errno.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdlib.h>

struct tk_tls_context {
    SSL_CTX *context;    /* has the last good certificate and key */
    X509_STORE *trusted; /* has the last good CA file */
    BIO_METHOD *socket;
    struct tk_file ca, cert, key;
    char *server_name;
    bool wants_password;
};

struct tk_tls {
    SSL *ssl;
    int fd;
};

/* A custom socket BIO, because OpenSSL's built-in one would raise SIGPIPE. */

static int set_retry_flags(BIO *bio, ssize_t moved)
{
    BIO_clear_retry_flags(bio);
    if (moved < 0 && (errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR))
        BIO_set_flags(bio, BIO_FLAGS_SHOULD_RETRY);
    return (int)moved;
}

static int socket_write(BIO *bio, const char *data, int size)
{
    const struct tk_tls *tls = BIO_get_data(bio);
    int moved = set_retry_flags(bio, send(tls->fd, data, (size_t)size, MSG_NOSIGNAL));
    if (BIO_should_retry(bio))
        BIO_set_retry_write(bio);
    return moved;
}

static int socket_read(BIO *bio, char *data, int size)
{
    const struct tk_tls *tls = BIO_get_data(bio);
    int moved = set_retry_flags(bio, recv(tls->fd, data, (size_t)size, 0));
    if (BIO_should_retry(bio))
        BIO_set_retry_read(bio);
    return moved;
}

static long socket_control(BIO *, int command, long, void *) { return command == BIO_CTRL_FLUSH; }

static BIO_METHOD *socket_method()
{
    BIO_METHOD *method = BIO_meth_new(BIO_TYPE_SOURCE_SINK, "ticketing socket");
    BIO_meth_set_write(method, socket_write);
    BIO_meth_set_read(method, socket_read);
    BIO_meth_set_ctrl(method, socket_control);
    return method;
}

static int no_password(char *, int, int, void *data)
{
    ((struct tk_tls_context *)data)->wants_password = true;
    return -1;
}

/* On failure, the context keeps what it had read before. */
static bool read_trusted(struct tk_tls_context *context, ticketing_error *error)
{
    X509_STORE *trusted = X509_STORE_new();
    if (context->ca.path == nullptr) {
        X509_STORE_set_default_paths(trusted); /* If this fails, no certificate is trusted. */
    } else if (!tk_load_authorities(trusted, &context->ca, error)) {
        X509_STORE_free(trusted);
        return false;
    }
    X509_STORE *old = context->trusted;
    context->trusted = trusted;
    X509_STORE_free(old);
    return true;
}

static bool load_certificate(SSL_CTX *loaded, const struct tk_tls_context *context, ticketing_error *error)
{
    /* A pipe gave its key only once. */
    EVP_PKEY *known =
        context->context && !context->key.is_regular ? SSL_CTX_get0_privatekey(context->context) : nullptr;
    return tk_load_chain(loaded, &context->cert, error) && tk_load_key(loaded, &context->key, known, error);
}

/* Reads the certificate and its key, if there is one. On failure, the context keeps the pair that it had. */
static bool read_certificate(struct tk_tls_context *context, ticketing_error *error)
{
    SSL_CTX *loaded = SSL_CTX_new(TLS_client_method()), *old = context->context;
    SSL_CTX_set_min_proto_version(loaded, TLS1_2_VERSION);
    SSL_CTX_set_verify(loaded, SSL_VERIFY_PEER, nullptr);
    SSL_CTX_set_mode(loaded, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    context->wants_password = false;
    if (old) { /* OpenSSL would ask on the terminal, and block a running client. */
        SSL_CTX_set_default_passwd_cb(loaded, no_password);
        SSL_CTX_set_default_passwd_cb_userdata(loaded, context);
    }
    bool is_loaded = context->cert.path == nullptr || load_certificate(loaded, context, error);
    if (is_loaded)
        context->context = loaded;
    SSL_CTX_free(is_loaded ? old : loaded);
    return is_loaded;
}

bool tk_tls_reload(struct tk_tls_context *context, ticketing_error *error)
{
    /* An encrypted key was unlocked on the terminal. That can't be repeated, and is no fault. */
    bool is_usable = !context->cert.is_regular || read_certificate(context, error) || context->wants_password;
    return (!context->ca.is_regular || read_trusted(context, error)) && is_usable;
}

ticketing_status tk_tls_context_new(const ticketing_options *options, struct tk_tls_context **made,
                                    ticketing_error *error)
{
    if (tk_has_openssl_shut_down()) {
        *error = tk_error(TICKETING_CLOSED, TK_OPENSSL_HAS_SHUT_DOWN);
        return error->status;
    }
    struct tk_tls_context *context = *made = tk_allocate(sizeof *context);
    const char *name = options->tls_server_name;
    context->socket = socket_method();
    context->ca = tk_file_at(options->tls_ca);
    context->cert = tk_file_at(options->tls_cert);
    context->key = tk_file_at(options->tls_key ? options->tls_key : options->tls_cert);
    context->server_name = name && *name ? tk_copy_text(name) : nullptr; /* OpenSSL takes "" as any name. */
    if (name && *name == '.') { /* OpenSSL takes this as any name in that domain. */
        *error = tk_error(TICKETING_INVALID_ARGUMENT, "tls_server_name must be a whole name (got '%s')", name);
        return error->status;
    }
    return read_trusted(context, error) && read_certificate(context, error) ? TICKETING_OK : error->status;
}

void tk_tls_context_free(struct tk_tls_context *context)
{
    if (context == nullptr)
        return;
    if (!tk_has_openssl_shut_down()) {
        SSL_CTX_free(context->context);
        BIO_meth_free(context->socket);
        X509_STORE_free(context->trusted);
    }
    free(context->ca.path);
    free(context->cert.path);
    free(context->key.path);
    free(context->server_name);
    free(context);
}

struct tk_tls *tk_tls_new(struct tk_tls_context *context, int fd, const char *host)
{
    struct tk_tls *tls = tk_allocate(sizeof *tls);
    unsigned char address[16];
    const char *name = context->server_name ? context->server_name : host;
    BIO *bio = BIO_new(context->socket);
    tls->fd = fd;
    SSL_CTX_set1_cert_store(context->context, context->trusted);
    tls->ssl = SSL_new(context->context);
    BIO_set_data(bio, tls);
    BIO_set_init(bio, 1);
    SSL_set_bio(tls->ssl, bio, bio);
    SSL_set_connect_state(tls->ssl);
    if (inet_pton(AF_INET, name, address) == 1 || inet_pton(AF_INET6, name, address) == 1) {
        X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(tls->ssl), name);
    } else {
        SSL_set1_host(tls->ssl, name);
        SSL_set_tlsext_host_name(tls->ssl, name);
    }
    return tls;
}

/* If a client option can fix this certificate verification error, returns a hint that says how. */
static const char *how_to_trust(long verified)
{
    switch (verified) {
    case X509_V_ERR_HOSTNAME_MISMATCH:
    case X509_V_ERR_IP_ADDRESS_MISMATCH:
        return " (use a name from the certificate in the URL, or give one as tls_server_name)";
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT:
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY:
    case X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE:
    case X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT:
    case X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN:
        return " (set its authority in the options)";
    default:
        return "";
    }
}

static ticketing_error describe_failure(struct tk_tls *tls, int result)
{
    long verified = SSL_get_verify_result(tls->ssl);
    unsigned long code = ERR_peek_last_error();
    if (verified != X509_V_OK)
        return tk_error(TICKETING_CONNECTION, "the server's certificate is not trusted: %s%s",
                        X509_verify_cert_error_string(verified), how_to_trust(verified));
    if (code != 0)
        return tk_error(TICKETING_CONNECTION,
                        "TLS failed: %s (does the port speak TLS? does it ask for a certificate?)",
                        ERR_reason_error_string(code) ? ERR_reason_error_string(code) : "unknown error");
    if (result == SSL_ERROR_SYSCALL && errno != 0)
        return tk_system_error(errno);
    return tk_error(TICKETING_CONNECTION, "the server closed the connection");
}

/*
 * Interprets the result of a TLS operation that did not complete. Returns 0 if the operation should
 * be retried, or -1 on a fatal error.
 */
static int check_result(struct tk_tls *tls, int returned, bool *wants_write, ticketing_error *error)
{
    int result = SSL_get_error(tls->ssl, returned);
    *wants_write = result == SSL_ERROR_WANT_WRITE;
    if (*wants_write || result == SSL_ERROR_WANT_READ)
        return 0;
    *error = describe_failure(tls, result);
    tk_sanitise(error->text);
    ERR_clear_error();
    return -1;
}

int tk_tls_handshake(struct tk_tls *tls, bool *wants_write, ticketing_error *error)
{
    ERR_clear_error();
    errno = 0;
    int returned = SSL_do_handshake(tls->ssl);
    *wants_write = false;
    return returned == 1 ? 1 : check_result(tls, returned, wants_write, error);
}

int tk_tls_read(struct tk_tls *tls, uint8_t *data, size_t size, bool *wants_write, ticketing_error *error)
{
    ERR_clear_error();
    errno = 0;
    int moved = SSL_read(tls->ssl, data, (int)size);
    return moved > 0 ? moved : check_result(tls, moved, wants_write, error);
}

int tk_tls_write(struct tk_tls *tls, const uint8_t *data, size_t size, bool *wants_write, ticketing_error *error)
{
    ERR_clear_error();
    errno = 0;
    int moved = SSL_write(tls->ssl, data, (int)size);
    *wants_write = false;
    return moved > 0 ? moved : check_result(tls, moved, wants_write, error);
}

void tk_tls_free(struct tk_tls *tls)
{
    if (!tk_has_openssl_shut_down())
        SSL_free(tls->ssl);
    free(tls);
}

#endif
