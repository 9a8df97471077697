/*
 * Defines the load generator's connections, including their buffers and per-caller state (slots).
 * Also defines the interface that the Ticketing and Redis protocol modules implement.
 */
#ifndef CONNECTION_H
#define CONNECTION_H

#include "options.h"

#include <stddef.h>
#include <stdint.h>

constexpr int ADDRESS_BYTES_MAX = 260;

/*
 * A slot holds the state of one simulated caller. Each slot has at most one request in flight, so
 * the number of slots limits the number of concurrent requests on a connection.
 */
struct slot {
    uint64_t request_id; /* the latest request's id */
    uint64_t sent_ns;
    uint64_t token;      /* the latest ticket's token; for Redis, the value we chose */
    uint64_t key_number;
    uint8_t *key;
    uint8_t key_bytes;
    enum slot_state { SLOT_IDLE, SLOT_ACQUIRING, SLOT_RELEASING } state;
};

struct connection {
    int fd;
    unsigned number;
    uint64_t last_request_id;
    uint64_t last_reply_id;   /* Redis, whose replies come in order and carry no id */
    uint64_t last_token;      /* tokens increase within a connection */
    uint64_t next_held;       /* index of the next background ticket to acquire or release */
    unsigned outstanding;
    unsigned pings_outstanding;
    uint64_t last_sent_ns;
    struct slot *slots;
    uint32_t *slot_of_request; /* by request id, modulo its size */
    uint32_t request_mask;
    uint8_t *in, *out;
    size_t in_bytes, in_capacity;
    size_t out_start, out_end, out_capacity; /* unsent: from out_start to out_end */
    bool awaits_writable;
};

struct reply {
    enum reply_kind { REPLY_GRANTED, REPLY_RELEASED, REPLY_PONG } kind;
    uint64_t request_id;
    uint64_t token;
};

struct protocol {
    const char *name;
    bool has_tokens;         /* the server numbers its grants */
    size_t request_bytes_max;
    /*
     * Prepares the connection for its first request, using blocking I/O. Returns false if requests
     * must go to another node. In that case, `elsewhere` holds the leader's address, or is empty if
     * the leader is unknown.
     */
    bool (*open)(struct connection *connection, const struct options *options,
                 char elsewhere[ADDRESS_BYTES_MAX + 1]);
    /* Each of these functions writes one request to `out` and returns its length. */
    size_t (*put_acquire)(const struct connection *connection, struct slot *slot,
                          uint32_t lease_ms, uint8_t *out);
    size_t (*put_release)(const struct connection *connection, const struct slot *slot,
                          uint8_t *out);
    size_t (*put_ping)(uint8_t *out);
    /*
     * Parses one reply and returns its length, or 0 if it is incomplete. Exits the process if the
     * reply violates the protocol or is unexpected for this workload.
     */
    size_t (*take_reply)(struct connection *connection, const uint8_t *data, size_t bytes,
                         struct reply *reply);
};

extern const struct protocol protocol_ticketing, protocol_redis;

/*
 * Connects, performs the handshake and makes the socket non-blocking. If `endpoints` is not empty,
 * this function connects to the cluster's leader and updates `endpoints` to record which node that
 * is.
 */
void connection_open(struct connection *connection, unsigned number,
                     const struct options *options, struct endpoints *endpoints,
                     const struct protocol *protocol);

/* Blocking I/O, used during the handshake. */
void connection_read_exactly(struct connection *connection, void *into, size_t bytes,
                             const char *what);
void connection_write_all(struct connection *connection, const void *from, size_t bytes);

/* Returns the number of bytes read, or 0 if no data is available. */
size_t connection_receive(struct connection *connection);
/* Writes as much buffered output as the socket accepts. */
void connection_flush(struct connection *connection);
/*
 * Returns buffer space for one more request. The buffer never runs out of space, because each
 * simulated caller has at most one request in flight.
 */
uint8_t *connection_room(struct connection *connection, size_t bytes);

#endif
