/*
 * Encodes and decodes the client's protocol frames, and computes the handshake hashes. These
 * functions are stateless and do no I/O.
 */
#ifndef TICKETING_WIRE_H
#define TICKETING_WIRE_H

#include "constants_gen.h"
#include "ticketing.h"

#include <stddef.h>
#include <stdint.h>

constexpr int TK_REPLY_BYTES_MAX = TICKETING_HEADER_BYTES + 1284;
constexpr int TK_REQUEST_BYTES_MAX = TICKETING_HEADER_BYTES + 2081;
constexpr int TK_HELLO_BYTES_MAX = TICKETING_HEADER_BYTES + 125;
constexpr int TK_SHA256_BYTES = 32;
constexpr int TK_SEED_BYTES = 16;
constexpr int TK_EXCLUSIVE = 1; /* the limit of a ticket that tolerates no other holder */

/*
 * A frame from the server. `op` determines which fields are valid. Pointer fields point into the
 * frame buffer.
 */
struct tk_reply {
    uint8_t op;
    uint64_t id; /* the echo, for a ping */
    uint64_t token;
    uint32_t ms; /* a grant's time waited, an extend's lease, or how long grants stay paused */
    uint32_t holders, waiters;
    uint8_t code; /* an error's code, a drop's reason or a welcome's role */
    uint16_t keepalive_s;
    const uint8_t *fingerprint, *proof;
    const uint8_t *tail; /* the leader's address, the text of an error, or a list of holders */
    size_t tail_size;
};

/* The combined fields of all request types. Each type uses only a subset. */
struct tk_request_fields {
    uint8_t op;
    uint64_t id, token, acquire_id;
    uint32_t wait_ms, lease_ms;
    const ticketing_key *keys;
    size_t key_count;
    uint16_t limit;
};

/* The fields of a hello frame. */
struct tk_hello {
    uint8_t version;
    uint64_t client_id;
    uint32_t connection;
    const uint8_t *nonce;
    const char *label;
    size_t label_size;
};

/*
 * Returns the size of the first frame in `data`, or 0 if more bytes are needed. If the frame is
 * malformed, returns -1 and writes the reason to `why`.
 */
int tk_frame_size(const uint8_t *data, size_t size, char *why, size_t why_size);
/* Parses a frame whose size has already been validated. */
struct tk_reply tk_parse_reply(const uint8_t *frame);
/* Validates a reply's fields. Returns an error message, or nullptr if the reply is valid. */
const char *tk_reply_fault(const struct tk_reply *reply);
/* Reads a holders frame. Returns an error message, or nullptr if the frame is valid. */
const char *tk_parse_holders(const struct tk_reply *reply, ticketing_inspection *inspection);

/*
 * Reads one character from at most `size` bytes of UTF-8, and moves `text` past it. For an invalid
 * sequence, returns 0 and skips the longest part that could have begun a character.
 */
uint32_t tk_next_character(const char **text, size_t size);
bool tk_is_label_character(uint32_t point);
/* Whether this is a valid label, or empty. */
bool tk_is_label(const char *label, size_t size);

/* These functions write a complete frame and return its size. */
size_t tk_request_frame(const struct tk_request_fields *request, uint8_t *frame);
size_t tk_hello_frame(const struct tk_hello *hello, const char *secret, size_t secret_size, const uint8_t *greeting,
                      uint8_t *frame);

void tk_client_mac(const struct tk_hello *hello, const void *secret, size_t secret_size, const uint8_t *greeting,
                   uint8_t mac[TK_SHA256_BYTES]);
void tk_server_proof(const struct tk_reply *welcome, const void *secret, size_t secret_size, const uint8_t *greeting,
                     const uint8_t *nonce, uint8_t proof[TK_SHA256_BYTES]);
void tk_client_nonce(const uint8_t *seed, uint64_t connection, uint8_t *nonce);
/* Whether these bytes could be the start of a greeting. */
bool tk_looks_like_greeting(const uint8_t *data, size_t size);
bool tk_same_bytes(const uint8_t *one, const uint8_t *other, size_t size);

const char *tk_wire_error_name(uint8_t code);
ticketing_status tk_wire_error_status(uint8_t code);
bool tk_wire_error_closes(uint8_t code);

/* Hash functions for inputs of up to a few hundred bytes. */
void tk_sha256(const void *data, size_t size, uint8_t digest[TK_SHA256_BYTES]);
void tk_hmac_sha256(const void *key, size_t key_size, const void *data, size_t size, uint8_t digest[TK_SHA256_BYTES]);

#endif
