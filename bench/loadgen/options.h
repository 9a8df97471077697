/* Command-line options, parsed once at startup. */
#ifndef OPTIONS_H
#define OPTIONS_H

#include "endpoints.h"

#include <stdint.h>

enum job { JOB_PAIRS, JOB_CONTENDED, JOB_HOLD };

constexpr int KEY_BYTES_MAX = 128;
constexpr int KEY_BYTES_UNIQUE = 8;
constexpr int SERVERS_MAX = 8;

struct options {
    const char *protocol;   /* "ticketing" or "redis" */
    const char *unlock;     /* redis: "DELEX" or "DELIFEQ" */
    const char *host;
    const char *port;
    const char *unix_path;  /* nullptr: TCP */
    struct endpoints cluster; /* if empty, use the single server at host and port */
    const char *secret;
    enum job job;
    unsigned connections;
    unsigned in_flight;     /* per connection */
    unsigned key_bytes;
    unsigned keys;          /* contended: how many keys all slots share */
    bool distinct_keys;     /* use a new key for each acquire */
    uint64_t hold;          /* tickets held in the background */
    double seconds, warmup_seconds;
    uint64_t requests;      /* 0: run until the time is up */
    uint32_t lease_ms;
    int cpu;                /* -1: not pinned */
    long server_pids[SERVERS_MAX];
    unsigned servers;       /* how many processes are known */
    bool json;
};

/* Parses the command line. Exits with code 2 if an argument is invalid. */
void options_read(struct options *options, int argc, char **argv);

#endif
