/* Remembers the files that are read again for each new connection. */
#ifndef TICKETING_FILES_H
#define TICKETING_FILES_H

#include "ticketing.h"

struct tk_file {
    char *path;      /* owned and absolute; nullptr if there is no file */
    bool is_regular; /* when the client was created; a pipe or a device is read only once */
};

struct tk_file tk_file_at(const char *path);
/* Whether the path names a pipe, a device or a folder. Reading a pipe could block for ever. */
bool tk_is_special_file(const char *path);
/* Adds advice to the error for a missing file, if its path has `~` or `$HOME`. */
void tk_hint_at_home(const char *path, ticketing_error *error);

#endif
