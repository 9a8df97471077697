#!/bin/sh
# Compiles and runs the releases' examples, and their programs in released/, with today's library.
# Usage: run-released.sh [--own] CLONE COMMIT [CLONE COMMIT]...
# --own takes the library of the first release instead, to check the programs themselves.
set -eu
tests=$(dirname "$0")
library=$tests/..
if [ "$1" = --own ]; then
    shift
    library=$1/clients/c
fi
clients=$tests/../..
. "$clients/released.sh"
"$tests/build-library.sh" "$library" "$work/library"

while [ $# -gt 0 ]; do
    old=$1/clients/c
    # The C++ header has no symbols, so the programs that were written against it must still compile.
    for source in "$old/tests/server_test.cpp" "$old/adapter/client.cpp" "$old/adapter/main.cpp"; do
        if [ "$library" != "$old" ] && is_new "$source" "${source%/*}"/*.hpp; then
            c++ -std=c++17 -fsyntax-only -I"$library/include" "$source"
        fi
    done
    for source in "$old"/examples/*.c "$tests/released/$2.cpp"; do
        case $source in
        *.c) compile="cc -std=c11" ;;
        *) compile="c++ -std=c++17" ;;
        esac
        # The release's headers give the binary of that time.
        for headers in "$old/include" "$library/include"; do
            is_new "$source" "$headers"/* || continue
            echo "$source with $headers"
            $compile -Werror -pthread -I"$headers" "$source" -L"$work/library" -lticketing -o "$work/program"
            LD_LIBRARY_PATH=$work/library timeout 120 "$work/program"
        done
    done
    shift 2
done
