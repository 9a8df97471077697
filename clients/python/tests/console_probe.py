"""A console that survives Ctrl-C. It starts a daemon, and exits with the code that is typed."""

import signal
import subprocess
import sys

input("name? ")
# Unlike a shell's `&`, this leaves SIGINT with its default action.
daemon = subprocess.Popen(["sleep", "600"], start_new_session=True)
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
print("up", daemon.pid)
signal.sigwait({signal.SIGINT})
sys.exit(int(input("code? ")))
