#!/bin/sh
# Fails if the library has lost or changed anything that a release had. Usage: check-api.sh CLONE
set -eu
old=$1/clients/c
new=$(dirname "$0")/..
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT

"$new/tests/build-library.sh" "$old" "$work/old"
"$new/tests/build-library.sh" "$new" "$work/new"
status=0
abidiff --no-added-syms --no-show-locs --headers-dir1 "$old/include" --headers-dir2 "$new/include" --drop-private-types \
    "$work/old/libticketing.so" "$work/new/libticketing.so" >"$work/changes" || status=$?
# The codes below 4 are abidiff's own errors.
[ "$status" -ge 4 ] || exit $((status > 0))
sed -n 's/^ *\(..*\)/break: \1/p' "$work/changes"
exit 3
