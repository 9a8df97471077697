#!/bin/sh
# Fails if the API of a release was changed or removed, or if a program written against it no longer
# works. Usage: check-api.sh CLONE COMMIT
# CLONE has the release's sources, and testdata/released/COMMIT has its program.
set -eu
sources=$(cd "$1/clients/go" && pwd)
commit=$2
cd "$(dirname "$0")"
client=$PWD
work=$(mktemp -d)
../test-server.sh --listen 127.0.0.1:0 --http-listen 127.0.0.1:0 --ready-file "$work/ready" 2> "$work/log" &
server=$!
trap 'kill $server; wait; rm -rf "$work"' EXIT

# The module's path has the repository's owner, which may have changed since the release.
released=$work/sources
cp -R "$sources" "$released"
old=$(sed -n 's/^module //p' "$released/go.mod")
new=$(sed -n 's/^module //p' go.mod)
find "$released" \( -name '*.go' -o -name go.mod \) -exec sed -i.old "s|$old|$new|g" {} +

GOBIN=$work go install golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f
for module in . gocronlock; do
    [ -d "$released/$module" ] || continue
    (cd "$released/$module" && "$work/apidiff" -w "$work/released" .)
    changes=$(cd "$module" && "$work/apidiff" -incompatible "$work/released" .)
    # Every release has its own version number.
    if printf %s "$changes" | grep -v '^- Version: value changed '; then
        exit 1
    fi
done

until grep -qs '^pid=' "$work/ready"; do kill -0 $server || { cat "$work/log"; exit 1; }; sleep 0.1; done
TICKETING_URL=$(sed -n 's/^url=//p' "$work/ready")
export TICKETING_URL JOB_LOG="$work/jobs"

# A file that is named on the command line is built in the module of the current folder.
go run "testdata/released/$commit/main.go"
go run "$released/examples/quickstart/main.go" | grep '^I hold orders/42'
if [ -d "$released/gocronlock" ]; then
    cd "$client/gocronlock"
    [ ! -d "testdata/released/$commit" ] || go run "testdata/released/$commit/main.go"
    go run "$released/gocronlock/examples/quickstart/main.go" | grep '^I hold orders/42'
    go build -o "$work/instance" "$released/gocronlock/examples/instance/main.go"
    for kind in locker elector; do
        rm -f "$JOB_LOG"
        timeout 60 "$work/instance" $kind &
        until grep -qs '^end' "$JOB_LOG"; do kill -0 $!; sleep 0.1; done
        kill $!
        wait $!
    done
fi
