/*
 * Validates arguments before anything is sent. Each error message describes the invalid value and
 * says which values are allowed.
 */
#include "../wire/bytes.h"
#include "core.h"

#include <inttypes.h>
#include <stdckdint.h>
#include <stdio.h>
#include <stdlib.h>

static ticketing_status refuse(ticketing_error *error, ticketing_error why)
{
    *error = why;
    return why.status;
}

#define REFUSE(error, ...) refuse(error, tk_error(TICKETING_INVALID_ARGUMENT, __VA_ARGS__))

static int compare(const void *one, const void *other)
{
    const ticketing_key *a = one, *b = other;
    int order = memcmp(a->data, b->data, a->size < b->size ? a->size : b->size);
    return order ? order : (a->size > b->size) - (a->size < b->size);
}

static ticketing_status check_key(const ticketing_key *key, size_t prefix_size, ticketing_error *error)
{
    if (key->size == 0 || key->data == nullptr)
        return REFUSE(error, "the key is empty: it must have 1 to %d bytes", TICKETING_KEY_BYTES_MAX);
    if (key->size > TICKETING_KEY_BYTES_MAX - prefix_size)
        return REFUSE(error, "the key has %zu bytes%s: the limit is %d", prefix_size + key->size,
                      prefix_size ? " with its prefix" : "", TICKETING_KEY_BYTES_MAX);
    return TICKETING_OK;
}

/*
 * Stores the keys in a single allocation. The struct comes first, followed by its two arrays and
 * then the keys. Each key includes the prefix and is NUL-terminated.
 */
static struct tk_keys *store(const ticketing_key *keys, size_t count, const char *prefix, size_t prefix_size)
{
    size_t bytes = 0;
    for (size_t i = 0; i < count; i++)
        bytes += prefix_size + keys[i].size + 1;
    struct tk_keys *stored = tk_allocate(sizeof *stored + 2 * count * sizeof(ticketing_key) + bytes);
    stored->references = 1;
    stored->count = count;
    stored->sent = (ticketing_key *)(void *)(stored + 1);
    stored->shown = stored->sent + count;
    uint8_t *at = (uint8_t *)(stored->shown + count);
    for (size_t i = 0; i < count; i++) {
        stored->sent[i] = (ticketing_key){at, prefix_size + keys[i].size};
        at = tk_put_bytes(at, prefix, prefix_size);
        stored->shown[i] = (ticketing_key){at, keys[i].size};
        at = tk_put_bytes(at, keys[i].data, keys[i].size) + 1;
    }
    return stored;
}

ticketing_status tk_make_keys(const ticketing_key *keys, size_t count, const char *prefix, struct tk_keys **made,
                              ticketing_error *error)
{
    size_t prefix_size = strlen(prefix), different = 0;
    for (size_t i = 0; i < count; i++)
        if (check_key(&keys[i], prefix_size, error) != TICKETING_OK)
            return error->status;
    ticketing_key *sorted = tk_allocate((count + 1) * sizeof *sorted);
    for (size_t i = 0; i < count; i++)
        sorted[i] = keys[i];
    qsort(sorted, count, sizeof *sorted, compare);
    for (size_t i = 0; i < count; i++)
        if (different == 0 || compare(&sorted[different - 1], &sorted[i]) != 0)
            sorted[different++] = sorted[i];
    if (different >= 1 && different <= TICKETING_SET_KEYS_MAX)
        *made = store(sorted, different, prefix, prefix_size);
    free(sorted);
    if (different < 1 || different > TICKETING_SET_KEYS_MAX)
        return REFUSE(error, "the set has %zu different keys: it must have 1 to %d", different, TICKETING_SET_KEYS_MAX);
    return TICKETING_OK;
}

struct tk_keys *tk_keys_ref(struct tk_keys *keys)
{
    keys->references++;
    return keys;
}

void tk_keys_unref(struct tk_keys *keys)
{
    if (keys && --keys->references == 0)
        free(keys);
}

struct tk_quoted tk_quote(const struct tk_keys *keys)
{
    struct tk_quoted quoted = {""};
    size_t at = 0;
    for (size_t i = 0; i < keys->count && at < sizeof quoted.text - 8; i++) {
        const uint8_t *bytes = keys->shown[i].data;
        at += (size_t)sprintf(quoted.text + at, "%s\"", i ? ", " : "");
        for (size_t j = 0; j < keys->shown[i].size && at < sizeof quoted.text - 8; j++) {
            bool is_plain = bytes[j] >= 0x20 && bytes[j] <= 0x7E && bytes[j] != '"' && bytes[j] != '\\';
            at += (size_t)sprintf(quoted.text + at, is_plain ? "%c" : "\\x%02x", bytes[j]);
        }
        at += (size_t)sprintf(quoted.text + at, "\"");
    }
    return quoted;
}

ticketing_status tk_check_timeout(const char *name, int64_t given, uint32_t *ms, ticketing_error *error)
{
    if (given != TICKETING_FOREVER && (given < 0 || given > TICKETING_WAIT_MS_MAX))
        return REFUSE(error,
                      "%s is %" PRId64 " ms: it must be 0 to %u ms (for no limit, use TICKETING_FOREVER; in C++, use"
                      " ticketing::forever, because a value such as seconds::max() overflows)",
                      name, given, TICKETING_WAIT_MS_MAX);
    *ms = given == TICKETING_FOREVER ? TICKETING_WAIT_MS_FOREVER : (uint32_t)given;
    return TICKETING_OK;
}

ticketing_status tk_check_lease(int64_t given, uint32_t *lease_ms, ticketing_error *error)
{
    if (given == 0)
        return REFUSE(error, "the lease must be greater than 0 (start with TICKETING_ACQUIRE_OPTIONS for the"
                             " default)");
    if (given < 0 || given > TICKETING_LEASE_MS_MAX)
        return REFUSE(error,
                      "the lease is %" PRId64 " ms: it must be 1 to %u ms (a renewed ticket outlasts any lease;"
                      " in C++, a value such as seconds::max() overflows)",
                      given, TICKETING_LEASE_MS_MAX);
    *lease_ms = (uint32_t)given;
    return TICKETING_OK;
}

ticketing_status tk_check_acquire_options(const ticketing_acquire_options *given, struct tk_acquire_options *options,
                                          ticketing_error *error)
{
    *options = (struct tk_acquire_options){.auto_extend = -1};
    if (given == nullptr)
        return TICKETING_OK;
    if (given->size != sizeof *given)
        return REFUSE(error,
                      "the options of an acquire have size %zu, not %zu: initialise them with"
                      " TICKETING_ACQUIRE_OPTIONS",
                      given->size, sizeof *given);
    options->auto_extend = given->auto_extend;
    options->has_lease = given->lease_ms != TICKETING_DEFAULT;
    options->has_wait = given->wait_ms != TICKETING_DEFAULT;
    if (options->has_lease && tk_check_lease(given->lease_ms, &options->lease_ms, error) != TICKETING_OK)
        return error->status;
    if (options->has_wait)
        return tk_check_timeout("the wait", given->wait_ms, &options->wait_ms, error);
    return TICKETING_OK;
}

/* Validates a secret. The error message never includes the secret. */
ticketing_status tk_check_secret(const char *secret, ticketing_error *error)
{
    if (strlen(secret) > TICKETING_SECRET_BYTES_MAX)
        return REFUSE(error, "the secret has %zu bytes: the limit is %d", strlen(secret), TICKETING_SECRET_BYTES_MAX);
    if (strpbrk(secret, "\r\n"))
        return REFUSE(error, "the secret contains a line break");
    return TICKETING_OK;
}

ticketing_status tk_check_limit(int64_t given, uint16_t *limit, ticketing_error *error)
{
    if (given != TICKETING_SHARED && (given < TK_EXCLUSIVE || given > TICKETING_HOLDER_LIMIT_MAX))
        return REFUSE(error, "the limit must be 1 to %d (got %" PRId64 ")", TICKETING_HOLDER_LIMIT_MAX, given);
    *limit = given == TICKETING_SHARED ? TICKETING_HOLDER_LIMIT_SHARED : (uint16_t)given;
    return TICKETING_OK;
}

/* Validates a label that the program gave in full. */
ticketing_status tk_check_label(const char *given, char label[TICKETING_LABEL_BYTES], ticketing_error *error)
{
    size_t size = strlen(given);
    if (size < TICKETING_LABEL_BYTES_MIN || !tk_is_label(given, size))
        return REFUSE(error, "the label must be %d to %d bytes of UTF-8 without control characters",
                      TICKETING_LABEL_BYTES_MIN, TICKETING_LABEL_BYTES_MAX);
    memcpy(label, given, size + 1);
    return TICKETING_OK;
}

static const char LABEL_TAIL[] = ";c/" TICKETING_VERSION;
constexpr size_t NAME_BYTES_MAX = TICKETING_LABEL_BYTES - sizeof LABEL_TAIL;

/* Copies as many whole characters as fit into `room` bytes, sanitised, and a NUL. Returns whether all fit. */
static bool copy_name(const char *name, char *copy, size_t room)
{
    size_t used = 0;
    for (*copy = '\0'; *name; copy[used] = '\0') {
        const char *character = name;
        bool is_kept = tk_is_label_character(tk_next_character(&name, SIZE_MAX));
        size_t size = is_kept ? (size_t)(name - character) : 1;
        if (used + size > room)
            return false;
        memcpy(copy + used, is_kept ? character : "_", size);
        used += size;
    }
    return true;
}

/* Writes the name as others see it, and returns whether it had to be cut. */
static bool cut_name(const char *name, char shown[NAME_BYTES_MAX + 1])
{
    static const char ellipsis[] = "\xE2\x80\xA6";
    if (copy_name(name, shown, NAME_BYTES_MAX))
        return false;
    copy_name(name, shown, NAME_BYTES_MAX - strlen(ellipsis));
    memcpy(shown + strlen(shown), ellipsis, sizeof ellipsis);
    return true;
}

void tk_make_label(const char *name, char label[TICKETING_LABEL_BYTES])
{
    cut_name(name, label);
    memcpy(label + strlen(label), LABEL_TAIL, sizeof LABEL_TAIL);
}

void tk_warn_if_name_is_cut(struct tk_core *core, const char *name)
{
    char shown[NAME_BYTES_MAX + 1], full[1000], text[1200];
    if (!cut_name(name, shown))
        return;
    copy_name(name, full, sizeof full - 1);
    snprintf(text, sizeof text, "the name \"%s\" is too long, so others see it as \"%s\"; use at most %zu bytes", full,
             shown, NAME_BYTES_MAX);
    tk_warn_always(core, text);
}

static bool is_unreserved(char c)
{
    return (c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || (c && strchr("-._~", c));
}

void tk_format_reference(uint64_t token, const ticketing_key *key, char *reference)
{
    const uint8_t *bytes = key->data;
    reference += sprintf(reference, "%" PRIu64 ":", token);
    for (size_t i = 0; i < key->size; i++)
        reference += sprintf(reference, is_unreserved((char)bytes[i]) ? "%c" : "%%%02X", bytes[i]);
}

static int digit_of(char c)
{
    static const char digits[] = "0123456789abcdef0123456789ABCDEF";
    const char *at = c ? strchr(digits, c) : nullptr;
    return at ? (int)((at - digits) % 16) : -1;
}

/*
 * Decodes a percent-encoded key. Returns its length in bytes, or 0 if it is empty, invalid or too
 * long.
 */
static size_t unescape(const char *text, uint8_t *bytes)
{
    size_t size = 0;
    for (; *text && size <= TICKETING_KEY_BYTES_MAX; text++) {
        if (is_unreserved(*text)) {
            bytes[size++] = (uint8_t)*text;
            continue;
        }
        int high = *text == '%' ? digit_of(text[1]) : -1, low = high >= 0 ? digit_of(text[2]) : -1;
        if (low < 0)
            return 0;
        bytes[size++] = (uint8_t)(high << 4 | low);
        text += 2;
    }
    return size <= TICKETING_KEY_BYTES_MAX ? size : 0;
}

ticketing_status tk_parse_reference(const char *reference, uint64_t *token, struct tk_keys **key,
                                    ticketing_error *error)
{
    uint8_t bytes[TICKETING_KEY_BYTES_MAX + 1];
    const char *at = reference;
    bool fits = true;
    *token = 0;
    for (; *at >= '0' && *at <= '9'; at++)
        fits &= !ckd_mul(token, *token, 10) && !ckd_add(token, *token, *at - '0');
    ticketing_key found = {bytes, fits && *token && *at == ':' ? unescape(at + 1, bytes) : 0};
    if (found.size == 0)
        return REFUSE(error, "the reference did not come from hand_over: <token>:<key>");
    *key = store(&found, 1, "", 0);
    return TICKETING_OK;
}
