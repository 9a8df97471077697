#!/bin/sh
# Starts the server for a client's tests, and passes its arguments on. The server keeps this script's process id.
set -eu
# Like one on port 0, a server on a fixed port or a Unix socket stays in memory and grants at once. A test's flags take precedence.
export TICKETING_DATA_DIR=off TICKETING_RESTART_GRACE=0 TICKETING_MAX_LEASE=1d
if [ -n "${TICKETING_TEST_SERVER:-}" ]; then
    eval "exec $TICKETING_TEST_SERVER \"\$@\""
fi
root=$(CDPATH='' cd "$(dirname "$0")/.." && pwd)
python=$root/.nox/dev/bin/python
if ! "$python" -c 'import ticketing_server' 2> /dev/null; then
    echo "The tests need the development environment. To create it, run ./nox -s dev in $root" >&2
    exit 1
fi
exec "$python" -m ticketing_server "$@"
