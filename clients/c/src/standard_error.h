#ifndef TICKETING_STANDARD_ERROR_H
#define TICKETING_STANDARD_ERROR_H

/* Writes a log line for a program that has no `on_log`. Raises no SIGPIPE, and ignores a failure. */
void tk_write_to_standard_error(const char *text);

#endif
