#!/bin/sh
# Builds the library and the example for other systems, without TLS. Usage: check-systems.sh PYTHON
set -eu
cd "$(dirname "$0")/.."
if ! "$1" -m ziglang version; then
    echo "The Python package ziglang is not installed."
    exit 77
fi
mkdir -p build
for system in aarch64-macos x86_64-freebsd; do
    "$1" -m ziglang cc -target $system -std=gnu23 -Wall -Wextra -Werror -fexceptions -D_GNU_SOURCE -Iinclude \
        src/*.c src/*/*.c examples/quickstart.c -pthread -o build/quickstart-$system
done
