#include "standard_error.h"

#include "descriptors.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdio.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

static struct tk_identity at_start;

/* The priority puts this before the program's static constructors, which may open files. */
[[gnu::constructor(101)]] static void remember_standard_error()
{
    int callers_errno = errno; /* C promises that it is 0 at the start of main(). */
    at_start = tk_identify(STDERR_FILENO);
    errno = callers_errno;
}

static bool is_sigpipe_pending()
{
    sigset_t pending;
    return sigpending(&pending) == 0 && sigismember(&pending, SIGPIPE) == 1;
}

/*
 * A log socket, such as that of sd_journal_stream_fd(), is local and can't be read. Nor can a connection
 * whose peer has sent its whole request, but an accepted socket has its listener's name.
 */
static bool is_log_socket()
{
    struct sockaddr_un name = {};
    socklen_t size = sizeof name;
    char byte;
    if (getsockname(STDERR_FILENO, (struct sockaddr *)&name, &size) != 0 || name.sun_family != AF_UNIX)
        return false;
    bool has_name = name.sun_path[0] != 0 || name.sun_path[1] != 0; /* An abstract name begins with NUL. */
    return !has_name && recv(STDERR_FILENO, &byte, 1, MSG_PEEK | MSG_DONTWAIT) == 0;
}

/* A log file is opened only for writing, or for appending. */
static bool looks_like_data(mode_t type, int flags)
{
    if (S_ISSOCK(type))
        return !is_log_socket();
    return S_ISREG(type) && (flags & O_ACCMODE) == O_RDWR && !(flags & O_APPEND);
}

/*
 * A daemon may close its standard error, and the next file or socket then gets that number. The
 * library's descriptors are closed on exec, unlike one that was inherited or set with dup2().
 */
static bool has_standard_error()
{
    struct stat status;
    if (fcntl(STDERR_FILENO, F_GETFD) != 0 || fstat(STDERR_FILENO, &status) != 0)
        return false;
    bool is_inherited = (uint64_t)status.st_dev == at_start.device && (uint64_t)status.st_ino == at_start.inode;
    return is_inherited || !looks_like_data(status.st_mode, fcntl(STDERR_FILENO, F_GETFL));
}

/* Only sockets have a flag against SIGPIPE, so this blocks the signal, and takes it if the write raises it. */
void tk_write_to_standard_error(const char *text)
{
    sigset_t sigpipe, callers_mask;
    int taken;
    if (!has_standard_error())
        return;
    sigemptyset(&sigpipe);
    sigaddset(&sigpipe, SIGPIPE);
    pthread_sigmask(SIG_BLOCK, &sigpipe, &callers_mask);
    bool was_pending = is_sigpipe_pending();
    bool is_broken = dprintf(STDERR_FILENO, "ticketing: %s\n", text) < 0 && errno == EPIPE;
    if (is_broken && !was_pending && is_sigpipe_pending())
        sigwait(&sigpipe, &taken);
    pthread_sigmask(SIG_SETMASK, &callers_mask, nullptr);
}
