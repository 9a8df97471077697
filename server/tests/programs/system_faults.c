// Delays or fails the syncs, refuses the socket options and answers the DNS look-ups of a program
// that loads this file with LD_PRELOAD.
// system_faults.py controls it through the files in the folder FAULTS_FOLDER.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

enum { STEP_MS = 10, TEXT_BYTES = 4096 };

static FILE *open_file(const char *name, const char *mode) {
    char path[TEXT_BYTES];
    snprintf(path, sizeof path, "%s/%s", getenv("FAULTS_FOLDER"), name);
    return fopen(path, mode);
}

// Returns the file's first line in `text`, which is empty if there is no such file.
static char *read_line(const char *name, char *text) {
    FILE *file = open_file(name, "re");
    if (!file || !fgets(text, TEXT_BYTES, file)) text[0] = 0;
    if (file) fclose(file);
    return text;
}

static int faulty_sync(long call, int fd) {
    char text[TEXT_BYTES];
    struct stat status;
    if (!fstat(fd, &status) && S_ISDIR(status.st_mode) && *read_line("folder_errno", text)) {
        errno = atoi(text);
        return -1;
    }
    for (long ms = 0; ms < atol(read_line("sync_ms", text)); ms += STEP_MS) usleep(1000 * STEP_MS);
    return (int)syscall(call, fd);
}

int fsync(int fd) { return faulty_sync(SYS_fsync, fd); }

int fdatasync(int fd) { return faulty_sync(SYS_fdatasync, fd); }

int setsockopt(int fd, int level, int option, const void *value, socklen_t length) {
    char name[TEXT_BYTES], text[TEXT_BYTES];
    snprintf(name, sizeof name, "option_%d_%d", level, option);
    if (*read_line(name, text)) {
        errno = ENOPROTOOPT;
        return -1;
    }
    return (int)syscall(SYS_setsockopt, fd, level, option, value, length);
}

int getaddrinfo(const char *host, const char *port, const struct addrinfo *hints,
                struct addrinfo **found) {
    __typeof__(getaddrinfo) *real = dlsym(RTLD_NEXT, "getaddrinfo");
    FILE *asked = host ? open_file("look_ups", "ae") : NULL;
    if (asked) {
        fprintf(asked, "%s\n", host);
        fclose(asked);
    }
    if (!host || !strstr(host, ".example")) return real(host, port, hints, found);
    char text[TEXT_BYTES], *rest = text, *address;
    while (!strcmp(read_line(host, text), "hang")) usleep(1000 * STEP_MS);
    int result = EAI_AGAIN;
    while ((address = strtok_r(rest, " ", &rest)) && !(result = real(address, port, hints, found))) {
        while (*found) found = &(*found)->ai_next;
    }
    return result;
}
