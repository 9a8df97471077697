#include "bytes.h"
#include "wire.h"

/*
 * The maximum size of a hash input, which consists of the context, greeting, nonce and welcome
 * fields.
 */
constexpr int HASHED_BYTES_MAX = 512;

static uint8_t *put_identity(uint8_t *at, const struct tk_hello *hello)
{
    at = tk_put(at, hello->version, 1);
    at = tk_put(at, hello->client_id, 8);
    at = tk_put(at, hello->connection, 4);
    return tk_put_bytes(at, hello->nonce, TICKETING_CLIENT_NONCE_BYTES);
}

void tk_client_mac(const struct tk_hello *hello, const void *secret, size_t secret_size, const uint8_t *greeting,
                   uint8_t mac[TK_SHA256_BYTES])
{
    uint8_t data[HASHED_BYTES_MAX], *at = data;
    at = tk_put_bytes(at, TICKETING_MAC_CONTEXT_CLIENT, TICKETING_MAC_CONTEXT_CLIENT_BYTES);
    at = tk_put_bytes(at, greeting, TICKETING_GREETING_BYTES);
    at = put_identity(at, hello);
    at = tk_put_bytes(at, hello->label, hello->label_size);
    tk_hmac_sha256(secret, secret_size, data, (size_t)(at - data), mac);
}

void tk_server_proof(const struct tk_reply *welcome, const void *secret, size_t secret_size, const uint8_t *greeting,
                     const uint8_t *nonce, uint8_t proof[TK_SHA256_BYTES])
{
    uint8_t data[HASHED_BYTES_MAX], *at = data;
    at = tk_put_bytes(at, TICKETING_MAC_CONTEXT_SERVER, TICKETING_MAC_CONTEXT_SERVER_BYTES);
    at = tk_put_bytes(at, greeting, TICKETING_GREETING_BYTES);
    at = tk_put_bytes(at, nonce, TICKETING_CLIENT_NONCE_BYTES);
    at = tk_put(at, welcome->code, 1);
    at = tk_put(at, welcome->keepalive_s, 2);
    at = tk_put_bytes(at, welcome->fingerprint, TICKETING_FINGERPRINT_BYTES);
    at = tk_put_bytes(at, welcome->tail, welcome->tail_size);
    tk_hmac_sha256(secret, secret_size, data, (size_t)(at - data), proof);
}

size_t tk_hello_frame(const struct tk_hello *hello, const char *secret, size_t secret_size, const uint8_t *greeting,
                      uint8_t *frame)
{
    uint8_t *at = put_identity(frame + TICKETING_HEADER_BYTES, hello);
    tk_client_mac(hello, secret, secret_size, greeting, at);
    at = tk_put_bytes(at + TICKETING_CLIENT_MAC_BYTES, hello->label, hello->label_size);
    frame[0] = TICKETING_OP_HELLO;
    tk_put(frame + 1, (uint64_t)(at - frame - TICKETING_HEADER_BYTES), 2);
    return (size_t)(at - frame);
}

void tk_client_nonce(const uint8_t *seed, uint64_t connection, uint8_t *nonce)
{
    uint8_t data[TICKETING_NONCE_CONTEXT_BYTES + TK_SEED_BYTES + 8], *at = data, digest[TK_SHA256_BYTES];
    at = tk_put_bytes(at, TICKETING_NONCE_CONTEXT, TICKETING_NONCE_CONTEXT_BYTES);
    at = tk_put_bytes(at, seed, TK_SEED_BYTES);
    at = tk_put(at, connection, 8);
    tk_sha256(data, (size_t)(at - data), digest);
    memcpy(nonce, digest, TICKETING_CLIENT_NONCE_BYTES);
}

bool tk_looks_like_greeting(const uint8_t *data, size_t size)
{
    size_t compared = size < TICKETING_GREETING_MAGIC_BYTES ? size : TICKETING_GREETING_MAGIC_BYTES;
    return memcmp(data, TICKETING_GREETING_MAGIC, compared) == 0;
}

bool tk_same_bytes(const uint8_t *one, const uint8_t *other, size_t size)
{
    unsigned different = 0;
    for (size_t i = 0; i < size; i++)
        different |= (unsigned)(one[i] ^ other[i]);
    return different == 0;
}
