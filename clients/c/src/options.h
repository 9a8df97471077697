#ifndef TICKETING_OPTIONS_H
#define TICKETING_OPTIONS_H

#include "ticketing.h"

/* Validates the user-supplied URL and options, and applies them to the client. */
ticketing_status tk_apply_options(ticketing_client *client, const char *url, const ticketing_options *given,
                                  ticketing_error *error);
/* Warns if TICKETING_KEY_PREFIX is set, and differs from the prefix of a new client. */
void tk_warn_of_prefix_variable(ticketing_client *client);

#endif
