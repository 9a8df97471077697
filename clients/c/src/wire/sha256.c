/*
 * SHA-256 and HMAC (FIPS 180-4 and 198-1). They come from OpenSSL, unless the build has none, or the
 * client reconnects while OpenSSL may shut down.
 */
#include "wire.h"

#include "../openssl_lifetime.h"

#include <string.h>

#ifdef TICKETING_WITH_OPENSSL
#include <openssl/evp.h>
#include <openssl/hmac.h>
#endif

/* FIPS 180-4, section 4.2.2: the fractional parts of the cube roots of the first 64 primes. */
static const uint32_t round_constants[64] = {
    0x428a2f98, 0x71374491, 0xb5c0fbcf, 0xe9b5dba5, 0x3956c25b, 0x59f111f1, 0x923f82a4, 0xab1c5ed5,
    0xd807aa98, 0x12835b01, 0x243185be, 0x550c7dc3, 0x72be5d74, 0x80deb1fe, 0x9bdc06a7, 0xc19bf174,
    0xe49b69c1, 0xefbe4786, 0x0fc19dc6, 0x240ca1cc, 0x2de92c6f, 0x4a7484aa, 0x5cb0a9dc, 0x76f988da,
    0x983e5152, 0xa831c66d, 0xb00327c8, 0xbf597fc7, 0xc6e00bf3, 0xd5a79147, 0x06ca6351, 0x14292967,
    0x27b70a85, 0x2e1b2138, 0x4d2c6dfc, 0x53380d13, 0x650a7354, 0x766a0abb, 0x81c2c92e, 0x92722c85,
    0xa2bfe8a1, 0xa81a664b, 0xc24b8b70, 0xc76c51a3, 0xd192e819, 0xd6990624, 0xf40e3585, 0x106aa070,
    0x19a4c116, 0x1e376c08, 0x2748774c, 0x34b0bcb5, 0x391c0cb3, 0x4ed8aa4a, 0x5b9cca4f, 0x682e6ff3,
    0x748f82ee, 0x78a5636f, 0x84c87814, 0x8cc70208, 0x90befffa, 0xa4506ceb, 0xbef9a3f7, 0xc67178f2,
};

static uint32_t rotate_right(uint32_t word, unsigned bits) { return word >> bits | word << (32 - bits); }

static void expand(const uint8_t *block, uint32_t words[64])
{
    for (size_t i = 0; i < 16; i++)
        words[i] = (uint32_t)block[4 * i] << 24 | (uint32_t)block[4 * i + 1] << 16 | (uint32_t)block[4 * i + 2] << 8 |
                   block[4 * i + 3];
    for (int i = 16; i < 64; i++) {
        uint32_t early = words[i - 15], late = words[i - 2];
        uint32_t s0 = rotate_right(early, 7) ^ rotate_right(early, 18) ^ early >> 3;
        uint32_t s1 = rotate_right(late, 17) ^ rotate_right(late, 19) ^ late >> 10;
        words[i] = words[i - 16] + s0 + words[i - 7] + s1;
    }
}

static void compress(uint32_t state[8], const uint8_t *block)
{
    uint32_t words[64], v[8];
    expand(block, words);
    memcpy(v, state, sizeof v);
    for (int i = 0; i < 64; i++) {
        uint32_t s1 = rotate_right(v[4], 6) ^ rotate_right(v[4], 11) ^ rotate_right(v[4], 25);
        uint32_t choice = (v[4] & v[5]) ^ (~v[4] & v[6]);
        uint32_t t1 = v[7] + s1 + choice + round_constants[i] + words[i];
        uint32_t s0 = rotate_right(v[0], 2) ^ rotate_right(v[0], 13) ^ rotate_right(v[0], 22);
        uint32_t majority = (v[0] & v[1]) ^ (v[0] & v[2]) ^ (v[1] & v[2]);
        memmove(v + 1, v, 7 * sizeof v[0]);
        v[4] += t1;
        v[0] = t1 + s0 + majority;
    }
    for (int i = 0; i < 8; i++)
        state[i] += v[i];
}

constexpr int BLOCK_BYTES = 64;

/*
 * The state of an incremental hash. `size` counts all bytes so far, and `block` holds the last,
 * incomplete block.
 */
struct sha256 {
    uint32_t state[8];
    uint8_t block[BLOCK_BYTES];
    uint64_t size;
};

static const struct sha256 beginning = {
    {0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a, 0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19}, {}, 0};

static void add(struct sha256 *sha, const void *data, size_t size)
{
    const uint8_t *from = data;
    for (size_t i = 0; i < size; i++) {
        sha->block[sha->size++ % BLOCK_BYTES] = from[i];
        if (sha->size % BLOCK_BYTES == 0)
            compress(sha->state, sha->block);
    }
}

static void end(struct sha256 *sha, uint8_t digest[TK_SHA256_BYTES])
{
    uint64_t bits = sha->size * 8;
    uint8_t length[8];
    for (int i = 0; i < 8; i++)
        length[i] = (uint8_t)(bits >> (56 - 8 * i));
    add(sha, "\x80", 1);
    while (sha->size % BLOCK_BYTES != BLOCK_BYTES - sizeof length)
        add(sha, "", 1);
    add(sha, length, sizeof length);
    for (int i = 0; i < TK_SHA256_BYTES; i++)
        digest[i] = (uint8_t)(sha->state[i / 4] >> (24 - 8 * (i % 4)));
}

static void own_sha256(const void *data, size_t size, uint8_t digest[TK_SHA256_BYTES])
{
    struct sha256 sha = beginning;
    add(&sha, data, size);
    end(&sha, digest);
}

static void hash_with_padded_key(const uint8_t *key, uint8_t pad, const void *data, size_t size,
                                 uint8_t digest[TK_SHA256_BYTES])
{
    struct sha256 sha = beginning;
    uint8_t block[BLOCK_BYTES];
    for (size_t i = 0; i < sizeof block; i++)
        block[i] = key[i] ^ pad;
    add(&sha, block, sizeof block);
    add(&sha, data, size);
    end(&sha, digest);
}

static void own_hmac(const void *key, size_t key_size, const void *data, size_t size, uint8_t digest[TK_SHA256_BYTES])
{
    uint8_t block[BLOCK_BYTES] = {};
    if (key_size > sizeof block)
        own_sha256(key, key_size, block);
    else if (key_size > 0)
        memcpy(block, key, key_size);
    hash_with_padded_key(block, 0x36, data, size, digest);
    uint8_t inner[TK_SHA256_BYTES];
    memcpy(inner, digest, sizeof inner);
    hash_with_padded_key(block, 0x5c, inner, sizeof inner, digest);
}

void tk_sha256(const void *data, size_t size, uint8_t digest[TK_SHA256_BYTES])
{
#ifdef TICKETING_WITH_OPENSSL
    if (!tk_may_openssl_shut_down()) {
        EVP_Digest(data, size, digest, nullptr, EVP_sha256(), nullptr);
        return;
    }
#endif
    own_sha256(data, size, digest);
}

void tk_hmac_sha256(const void *key, size_t key_size, const void *data, size_t size, uint8_t digest[TK_SHA256_BYTES])
{
#ifdef TICKETING_WITH_OPENSSL
    if (!tk_may_openssl_shut_down()) {
        /* OpenSSL treats a null key as "reuse the previous key", so an empty key must be an empty string. */
        HMAC(EVP_sha256(), key_size ? key : "", (int)key_size, data, size, digest, nullptr);
        return;
    }
#endif
    own_hmac(key, key_size, data, size, digest);
}
