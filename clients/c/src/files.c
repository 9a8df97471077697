#include "files.h"

#include "core/containers.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

/* Copies a path so that it survives a chdir(). Symbolic links stay, since a renewal may replace them. */
static char *absolute(const char *path)
{
    char folder[PATH_MAX];
    if (path == nullptr || *path == '/' || *path == '\0' || getcwd(folder, sizeof folder) == nullptr)
        return tk_copy_text(path);
    size_t size = strlen(folder) + strlen(path) + 2;
    char *joined = tk_allocate(size);
    snprintf(joined, size, "%s/%s", folder, path);
    return joined;
}

bool tk_is_special_file(const char *path)
{
    struct stat status;
    return stat(path, &status) == 0 && !S_ISREG(status.st_mode);
}

struct tk_file tk_file_at(const char *path)
{
    return (struct tk_file){absolute(path), path && !tk_is_special_file(path)};
}

static bool is_home(const char *part, size_t size)
{
    static const char *const words[] = {"~", "$HOME", "${HOME}"};
    for (size_t i = 0; i < sizeof words / sizeof *words; i++)
        if (size == strlen(words[i]) && memcmp(part, words[i], size) == 0)
            return true;
    return false;
}

void tk_hint_at_home(const char *path, ticketing_error *error)
{
    while (error->system_error == ENOENT && *path) {
        size_t size = strcspn(path, "/");
        if (is_home(path, size)) {
            const char *home = getenv("HOME");
            size_t used = strlen(error->text);
            snprintf(error->text + used, sizeof error->text - used,
                     "; nothing expanded %.*s, so write the full path, such as %s%s", (int)size, path,
                     home && *home ? home : "/home/USER", path + size);
            return;
        }
        path += size + (path[size] == '/');
    }
}
