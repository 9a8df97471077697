#!/bin/sh
# Compiles and runs the releases' examples, and their programs in testdata/released, with today's modules.
# Usage: run-released.sh CLONE COMMIT [CLONE COMMIT]...
set -eu
client=$(cd "$(dirname "$0")" && pwd)
clients=$client/..
. "$clients/released.sh"
new=$(sed -n 's/^module //p' "$client/go.mod")

# Builds a file as $work/program in one of today's modules, unless it was built before. Usage: built MODULE FILE
built() {
    is_new "$2" || return 1
    echo "$2"
    # The module's path has the repository's owner, which may have changed since the release.
    sed "s|$old|$new|g" "$2" > "$work/main.go" || exit 1
    go build -C "$client/$1" -o "$work/program" "$work/main.go" || exit 1
}

while [ $# -gt 0 ]; do
    released=$1/clients/go
    old=$(sed -n 's/^module //p' "$released/go.mod")
    if built . "$client/testdata/released/$2/main.go"; then "$work/program"; fi
    if built . "$released/examples/quickstart/main.go"; then "$work/program" | grep '^I hold orders/42'; fi
    if [ -d "$released/gocronlock" ]; then
        own=$client/gocronlock/testdata/released/$2
        examples=$released/gocronlock/examples
        if [ -d "$own" ] && built gocronlock "$own/main.go"; then "$work/program"; fi
        if built gocronlock "$examples/quickstart/main.go"; then "$work/program" | grep '^I hold orders/42'; fi
        if built gocronlock "$examples/instance/main.go"; then
            run_one_job "$work/program" locker
            run_one_job "$work/program" elector
        fi
    fi
    shift 2
done
