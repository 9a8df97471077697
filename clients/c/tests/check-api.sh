#!/bin/sh
# Fails if the library has lost or changed anything that a release had. Usage: check-api.sh CLONE COMMIT
# CLONE has the release's sources, and released/COMMIT.cpp is its program.
set -eu
old=$1/clients/c
new=$(dirname "$0")/..
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || { kill "$server"; wait "$server" || :; }; rm -r "$work"' EXIT

# The C++ header has no symbols, so the programs that were written against it must still compile.
c++ -std=c++17 -fsyntax-only -I"$new/include" "$old/tests/server_test.cpp" "$old/adapter/client.cpp" \
    "$old/adapter/main.cpp"

build() {
    mkdir "$work/$2"
    cc -std=c11 -g -shared -fPIC -fvisibility=hidden -pthread -D_GNU_SOURCE -I"$1/include" \
        "$1"/src/*.c "$1"/src/*/*.c -o "$work/$2/libticketing.so"
}
build "$old" old
build "$new" new
abidiff --no-added-syms --headers-dir1 "$old/include" --headers-dir2 "$new/include" --drop-private-types \
    "$work/old/libticketing.so" "$work/new/libticketing.so"

unset TICKETING_SECRET TICKETING_SECRET_FILE
"$new/../test-server.sh" --listen 127.0.0.1:0 --http-listen 127.0.0.1:0 \
    --ready-file "$work/ready" >"$work/log" 2>&1 &
server=$!
until grep -qs ^pid= "$work/ready"; do
    kill -0 "$server" || { server=; cat "$work/log"; exit 1; }
    sleep 0.1
done
TICKETING_URL=$(sed -n 's/^url=//p' "$work/ready")
export TICKETING_URL

# Usage: run SOURCE HEADERS LIBRARY...
run() {
    case $1 in
    *.c) compile="cc -std=c11" ;;
    *) compile="c++ -std=c++17" ;;
    esac
    $compile -Werror -pthread -I"$2/include" "$1" -L"$work/$3" -lticketing -o "$work/program"
    shift 2
    for library; do
        LD_LIBRARY_PATH=$work/$library timeout 120 "$work/program"
    done
}
for source in "$old"/examples/*.c "$new/tests/released/$2.cpp"; do
    echo "$source"
    run "$source" "$old" old new # The binary of that time runs with both libraries.
    run "$source" "$new" new
done
