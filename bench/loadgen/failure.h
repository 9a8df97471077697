/* Fatal errors. Each function prints one line to stderr and exits. */
#ifndef FAILURE_H
#define FAILURE_H

constexpr int EXIT_CONNECTION = 1;
constexpr int EXIT_USAGE = 2;
constexpr int EXIT_WRONG_REPLY = 3;

#define PRINTF_LIKE [[noreturn, gnu::cold, gnu::format(printf, 1, 2)]]

PRINTF_LIKE void fail_usage(const char *format, ...);
/*
 * Reports a connection error and exits. Used if the server can't be reached, rejects the connection
 * or disconnects.
 */
PRINTF_LIKE void fail_connection(const char *format, ...);
/*
 * Reports a bad reply and exits. Used if a reply violates the protocol or is not one that the
 * workload expects.
 */
PRINTF_LIKE void fail_reply(const char *format, ...);

#endif
