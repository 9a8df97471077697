#include "standard_error.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <unistd.h>

static bool is_sigpipe_pending(void)
{
    sigset_t pending;
    return sigpending(&pending) == 0 && sigismember(&pending, SIGPIPE) == 1;
}

/*
 * A daemon may close its standard error, and a client's socket then gets that number. The library's
 * descriptors are closed on exec, unlike one that was inherited or set with dup2().
 */
static bool has_standard_error(void) { return fcntl(STDERR_FILENO, F_GETFD) == 0; }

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
    pthread_sigmask(SIG_SETMASK, &callers_mask, NULL);
}
