#include "errors.h"

const char *ticketing_status_name(ticketing_status status)
{
    static const char *const names[] = {"ok",         "timeout",   "held",   "auth",   "invalid_argument",
                                        "overloaded", "not_held",  "lost",   "closed", "protocol",
                                        "connection", "cancelled", "pending"};
    return (unsigned)status < sizeof names / sizeof names[0] ? names[status] : "unknown";
}

/*
 * Programs allocate the struct, so it can't grow. The mark is the last byte of the text's buffer,
 * behind the end of the text. In every other error of the library, that byte is zero.
 */
void tk_mark_ended_by_server(ticketing_error *error)
{
    error->text[sizeof error->text - 2] = '\0';
    error->text[sizeof error->text - 1] = 1;
}

bool ticketing_error_ended_by_server(const ticketing_error *error)
{
    if (error == nullptr)
        return false;
    return error->status == TICKETING_HELD ||
           (error->status == TICKETING_TIMEOUT && error->text[sizeof error->text - 1] == 1);
}
