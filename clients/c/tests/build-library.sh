#!/bin/sh
# Builds the shared library of today's client, or a release's, in a new folder. Usage: build-library.sh CLIENT FOLDER
set -eu
mkdir "$2"
cc -std=c23 -g -shared -fPIC -fvisibility=hidden -pthread -D_GNU_SOURCE -I"$1/include" \
    "$1"/src/*.c "$1"/src/*/*.c -o "$2/libticketing.so"
