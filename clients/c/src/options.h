#ifndef TICKETING_OPTIONS_H
#define TICKETING_OPTIONS_H

#include "ticketing.h"

/* Validates the user-supplied URL and options, and applies them to the client. */
ticketing_status tk_apply_options(ticketing_client *client, const char *url, const ticketing_options *given,
                                  ticketing_error *error);
/* Warns if a new client's name is cut, or if its prefix differs from TICKETING_KEY_PREFIX. */
void tk_warn_of_options(ticketing_client *client, const ticketing_options *given);

#endif
