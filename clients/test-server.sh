#!/bin/sh
# Starts the server for a client's tests, and passes its arguments on. The server keeps this script's process id.
set -eu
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
