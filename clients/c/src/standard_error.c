#include "standard_error.h"

#include <errno.h>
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

/* Only sockets have a flag against SIGPIPE, so this blocks the signal, and takes it if the write raises it. */
void tk_write_to_standard_error(const char *text)
{
    sigset_t sigpipe, callers_mask;
    int taken;
    sigemptyset(&sigpipe);
    sigaddset(&sigpipe, SIGPIPE);
    pthread_sigmask(SIG_BLOCK, &sigpipe, &callers_mask);
    bool was_pending = is_sigpipe_pending();
    bool is_broken = dprintf(STDERR_FILENO, "ticketing: %s\n", text) < 0 && errno == EPIPE;
    if (is_broken && !was_pending && is_sigpipe_pending())
        sigwait(&sigpipe, &taken);
    pthread_sigmask(SIG_SETMASK, &callers_mask, NULL);
}
