/*
 * A test rig that runs the client core with a simulated connection and a manually advanced clock.
 */
#ifndef TICKETING_RIG_H
#define TICKETING_RIG_H

#include "../src/core/core.h"

struct rig {
    struct tk_settings settings;
    struct tk_core *core;
    int64_t now_ns;
    uint8_t version;    /* the highest that the scripted server offers */
    uint8_t role;       /* in its welcome */
    uint64_t nonce;     /* the last eight bytes of its greeting */
    uint64_t client_id; /* in the latest hello that it has read */
    uint8_t output[16384];
    size_t output_size;
};

/* Creates a core and starts connecting. The server does not respond yet. */
void rig_begin(struct rig *rig);
void rig_begin_with_url(struct rig *rig, const char *url);
/* Closes the core and frees all resources. */
void rig_end(struct rig *rig);
/* Sends the server's greeting and welcome frame to the core's pending connection. */
void rig_offer_welcome(struct rig *rig, uint16_t keepalive_s);
/* Like rig_offer_welcome(), but checks that the core accepts the server. */
void rig_welcome(struct rig *rig, uint16_t keepalive_s);

/* Each of these functions sends one server frame to the core. `id` is that of the request. */
void rig_reply_released(struct rig *rig, uint64_t id);
void rig_reply_not_held(struct rig *rig, uint64_t id);
void rig_reply_cancelled(struct rig *rig, uint64_t id);
void rig_reply_ping(struct rig *rig, uint64_t id);
void rig_reply_granted(struct rig *rig, uint64_t id, uint64_t token, uint32_t waited_ms);
void rig_reply_extended(struct rig *rig, uint64_t id, uint32_t lease_ms);
void rig_reply_dropped(struct rig *rig, uint64_t token, uint8_t reason);
void rig_reply_error(struct rig *rig, uint64_t id, uint8_t code, const char *text);

/* Sends any bytes to the core. */
void rig_receive(struct rig *rig, const uint8_t *data, size_t size);
/* Advances the clock. */
void rig_advance(struct rig *rig, int64_t ms);
/* Returns the next frame that the core sends, or nullptr. The first byte is the op. */
const uint8_t *rig_sent(struct rig *rig);

/* These functions read one field of a frame from rig_sent(). */
uint64_t frame_id(const uint8_t *frame);
uint64_t hello_frame_client_id(const uint8_t *frame);
uint64_t acquire_frame_limit(const uint8_t *frame);
uint64_t cancel_frame_acquire_id(const uint8_t *frame);
uint64_t extend_frame_token(const uint8_t *frame);
uint64_t extend_frame_lease_ms(const uint8_t *frame);
const uint8_t *inspect_frame_key(const uint8_t *frame);

struct tk_call *rig_acquire(struct rig *rig, const char *key, int64_t lease_ms, int64_t wait_ms, int auto_extend);
struct tk_call *rig_acquire_limited(struct rig *rig, const char *key, int64_t limit);
struct tk_call *rig_inspect(struct rig *rig, const char *key);
struct tk_call *rig_call();
/* Frees a completed call and drops its reference to the ticket. */
void rig_free(struct tk_call *call);

#endif
