/* The state of one run: its connections, checks, counters and measurements. */
#ifndef RUN_H
#define RUN_H

#include "connection.h"
#include "latency.h"

/*
 * The stages of a run. STAGE_FILL comes first and acquires the tickets that are held for the whole
 * run. STAGE_EMPTY comes last and releases them.
 */
enum stage { STAGE_FILL, STAGE_PAIRS, STAGE_IDLE, STAGE_EMPTY };

/* A key that many simulated callers compete for in the "contended" workload. */
struct shared_key {
    uint64_t last_token;
    uint64_t release_batch; /* the batch at whose end its latest release is sent */
};

struct mark {
    uint64_t ns;
    uint64_t replies;
    uint64_t own_cpu_ns;
    uint64_t server_cpu_ns;
    uint64_t server_rss_kib;
};

struct run {
    const struct options *options;
    const struct protocol *protocol;
    struct connection *connections;
    struct endpoints endpoints; /* the cluster's nodes and its current leader */
    int epoll;
    enum stage stage;
    uint64_t outstanding; /* unanswered requests on all connections */
    uint64_t last_reply_ns;
    uint64_t batch;       /* counts batches from 1; a batch is one read from a connection */
    bool stop;            /* stop acquiring, but still release held tickets */

    uint64_t acquires, grants, releases, released; /* totals for the whole run */
    uint64_t pairs_started;
    uint64_t next_key_number;

    uint64_t *held_tokens;
    uint64_t hold_first_key;
    struct shared_key *shared_keys;

    bool in_window;
    struct latency latency; /* request sent to reply read; contended: releases only */
    struct mark opened, filled, window_start, window_end, emptied;
};

void run_start(struct run *run, const struct options *options, const struct protocol *protocol);
void run_stages(struct run *run);

/*
 * Sends the next request for the simulated caller in `slot`. If there is nothing more to send, the
 * caller stays idle. Defined in requests.c.
 */
void slot_advance(struct run *run, struct connection *connection, struct slot *slot,
                  uint64_t now_ns);
/* Checks a reply against its request, and sends any follow-up request. Defined in requests.c. */
void slot_take_reply(struct run *run, struct connection *connection, const struct reply *reply,
                     uint64_t now_ns);

/* Prints the results of a run. Defined in report.c. */
void report_print(const struct run *run);

#endif
