/* Tests against the golden vectors for handshake hashes, server frames and malformed input. */
#include "../src/wire/wire.h"
#include "check.h"

#include <string.h>

constexpr int LINE_BYTES = 8192;
constexpr int BYTES = 2200;

struct bytes {
    uint8_t data[BYTES];
    size_t size;
};

/* The text of the current test vector, used for field lookups. */
static char stanza[65536];

static struct bytes bytes_of(const char *name)
{
    struct bytes found = {};
    char wanted[80];
    snprintf(wanted, sizeof wanted, "\n%s: ", name);
    const char *at = strstr(stanza, wanted);
    CHECK(at != nullptr);
    at += strlen(wanted);
    at += strncmp(at, "x:", 2) == 0 ? 2 : 0;
    for (unsigned byte; sscanf(at, "%2x", &byte) == 1 && *at != '\n'; at += 2)
        found.data[found.size++] = (uint8_t)byte;
    return found;
}

static unsigned long long number_of(const char *name)
{
    char wanted[80];
    snprintf(wanted, sizeof wanted, "\n%s: ", name);
    const char *at = strstr(stanza, wanted);
    CHECK(at != nullptr);
    return strtoull(at + strlen(wanted), nullptr, 10);
}

static bool has(const char *line) { return strstr(stanza, line) != nullptr; }

static void check_hash()
{
    struct bytes expected = bytes_of("result");
    uint8_t digest[TK_SHA256_BYTES];
    if (has("\nhash: client_nonce\n")) {
        struct bytes seed = bytes_of("seed");
        tk_client_nonce(seed.data, number_of("connection"), digest);
    } else if (has("\nhash: client_mac\n") || has("\nhash: proof\n")) {
        struct bytes secret = bytes_of("secret"), greeting = bytes_of("greeting"), nonce = bytes_of("client_nonce");
        if (has("\nhash: proof\n")) {
            struct bytes fingerprint = bytes_of("fingerprint"), leader = bytes_of("leader");
            struct tk_reply welcome = {.code = (uint8_t)number_of("role"),
                                       .keepalive_s = (uint16_t)number_of("keepalive_s"),
                                       .fingerprint = fingerprint.data,
                                       .tail = leader.data,
                                       .tail_size = leader.size};
            tk_server_proof(&welcome, secret.data, secret.size, greeting.data, nonce.data, digest);
        } else {
            struct bytes label = bytes_of("label");
            struct tk_hello hello = {(uint8_t)number_of("version"),     number_of("client_id"),
                                     (uint32_t)number_of("connection"), nonce.data,
                                     (const char *)label.data,          label.size};
            tk_client_mac(&hello, secret.data, secret.size, greeting.data, digest);
        }
    } else {
        return; /* Clients don't compute this hash. */
    }
    CHECK(memcmp(digest, expected.data, expected.size) == 0);
}

static void check_reply()
{
    struct bytes wire = bytes_of("wire");
    char why[100];
    CHECK(tk_frame_size(wire.data, wire.size, why, sizeof why) == (int)wire.size);
    struct tk_reply reply = tk_parse_reply(wire.data);
    CHECK(tk_reply_fault(&reply) == nullptr);
    if (has("\nrequest_id: "))
        CHECK(reply.id == number_of("request_id"));
    if (has("\ntoken: "))
        CHECK(reply.token == number_of("token"));
    if (has("\noldest: ")) {
        struct bytes oldest = bytes_of("oldest");
        CHECK(reply.holders == number_of("holders") && reply.waiters == number_of("waiters"));
        CHECK(reply.ms == number_of("paused_ms") && reply.tail_size == oldest.size);
        CHECK(memcmp(reply.tail, oldest.data, oldest.size) == 0);
    }
}

static void check_malformed()
{
    struct bytes wire = bytes_of("wire");
    char why[100];
    if (has("\nframe: greeting\n"))
        return;
    int size = tk_frame_size(wire.data, wire.size, why, sizeof why);
    if (has("\nlayer: frame\n")) {
        CHECK(size < 0);
    } else if (has("\nlayer: stream\n")) {
        CHECK(size != (int)wire.size);
    } else {
        CHECK(size == (int)wire.size);
        struct tk_reply reply = tk_parse_reply(wire.data);
        CHECK(tk_reply_fault(&reply) != nullptr);
    }
}

static void each_vector(const char *name, void (*check)())
{
    char path[500], line[LINE_BYTES];
    int count = 0;
    snprintf(path, sizeof path, "%s/%s", VECTORS, name);
    FILE *file = fopen(path, "r");
    CHECK(file != nullptr);
    strcpy(stanza, "\n");
    for (bool more = true; more;) {
        more = fgets(line, sizeof line, file) != nullptr;
        if (more && line[0] != '\n' && line[0] != '#') {
            strcat(stanza, line);
        } else if (strlen(stanza) > 1) {
            check();
            count++;
            strcpy(stanza, "\n");
        }
    }
    fclose(file);
    printf("%s: %d\n", name, count);
    CHECK(count > 10);
}

int main()
{
    each_vector("v5-hashes.vec", check_hash);
    each_vector("v5-server.vec", check_reply);
    each_vector("v5-server-malformed.vec", check_malformed);
    return 0;
}
