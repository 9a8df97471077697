/* Tracks the cluster's node addresses and which node to use for new connections. */
#ifndef ENDPOINTS_H
#define ENDPOINTS_H

constexpr int HOST_BYTES_MAX = 255;
constexpr int PORT_BYTES_MAX = 5;
constexpr int ENDPOINTS_MAX = 5;

struct endpoint {
    char host[HOST_BYTES_MAX + 1];
    char port[PORT_BYTES_MAX + 1];
};

struct endpoints {
    struct endpoint nodes[ENDPOINTS_MAX];
    unsigned count; /* 0: no cluster */
    unsigned next;  /* the next node to try */
    struct endpoint now;
};

/* Parses HOST:PORT or [HOST]:PORT. Returns false if the text is invalid. */
bool endpoint_read(struct endpoint *endpoint, const char *text, unsigned bytes);
/* Parses a comma-separated list of 1 to 5 endpoints. Returns false if the text is invalid. */
bool endpoints_read(struct endpoints *endpoints, const char *text);
/* Advances to the next node in round-robin order. */
void endpoints_advance(struct endpoints *endpoints);

#endif
