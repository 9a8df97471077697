/* Reads the first secret of a secret file. `spec/secret-files.txt` defines the format. */
#ifndef TICKETING_SECRETS_H
#define TICKETING_SECRETS_H

#include "ticketing.h"

/* Why a file is refused. */
struct tk_refusal {
    int line;          /* 0: the whole file */
    const char *cause; /* the spec's word for it, a colon, and an explanation */
};

/* These functions return a secret that the caller must free, or nullptr if the file is refused. */
char *tk_parse_secret_file(const uint8_t *data, size_t size, struct tk_refusal *refusal);
char *tk_read_secret_file(const char *path, ticketing_error *error);

#endif
