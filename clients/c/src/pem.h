/* Reads CA, certificate and key files into OpenSSL, whose own readers have no limit on a file's size. */
#ifndef TICKETING_PEM_H
#define TICKETING_PEM_H

#include "files.h"

#include <openssl/ssl.h>

/* If one of these functions fails, its first argument may have a part of the file. */
bool tk_load_authorities(X509_STORE *trusted, const struct tk_file *file, ticketing_error *error);
bool tk_load_chain(SSL_CTX *context, const struct tk_file *file, ticketing_error *error);
/* The key must belong to the context's certificate. Unless `known` is nullptr, it is used instead of the file. */
bool tk_load_key(SSL_CTX *context, const struct tk_file *file, EVP_PKEY *known, ticketing_error *error);

#endif
