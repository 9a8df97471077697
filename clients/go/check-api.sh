#!/bin/sh
# Fails if the API of a release was changed or removed. Usage: check-api.sh CLONE
set -eu
sources=$(cd "$1/clients/go" && pwd)
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The module's path has the repository's owner, which may have changed since the release.
released=$work/sources
cp -R "$sources" "$released"
old=$(sed -n 's/^module //p' "$released/go.mod")
new=$(sed -n 's/^module //p' go.mod)
find "$released" \( -name '*.go' -o -name go.mod \) -exec sed -i.old "s|$old|$new|g" {} +

GOBIN=$work go install golang.org/x/exp/cmd/apidiff@v0.0.0-20261211212107-2c960c75c82f
status=0
for module in . gocronlock; do
    (cd "$released/$module" && "$work/apidiff" -w "$work/released" .)
    changes=$(cd "$module" && "$work/apidiff" -incompatible "$work/released" .)
    # Every release has its own version number.
    if printf %s "$changes" | sed 's/^/break: /' | grep -v '^break: - Version: value changed '; then
        status=3
    fi
done
exit "$status"
