#!/bin/sh
# Fails if the Java or Kotlin API of a release was changed or removed. Run build-jars.sh first.
# Usage: check-api.sh CLONE, where CLONE has the release's sources, and is named after its commit.
set -eu
released=$(cd "$1" && pwd)
cd "$(dirname "$0")"
old=target/released/$(basename "$released")
# The list has absolute paths, so a clone that has moved builds the release again.
if ! grep -qsF "$PWD/$old/" "$old/target/jars"; then
    rm -rf "$old"
    mkdir -p target/released
    cp -R "$released/clients/java" "$old"
    # japicmp stays behind, because the jar with dependencies of its latest release is not available.
    mvn -B -q org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy -DoutputDirectory="$old" \
        -Dartifact=com.github.siom79.japicmp:japicmp:0.23.1:jar:jar-with-dependencies
    ./build-jars.sh "$old"
fi
before=$(paste -s -d ';' "$old/target/jars")
now=$(paste -s -d ';' target/jars)

# The module doesn't export core and wire. Classes such as Outer$name$1 are Kotlin's lambdas.
if java -jar "$old"/japicmp-*.jar --old "$before" --new "$now" \
    --exclude 'io.github.ticketingproject.core;io.github.ticketingproject.wire;io.github.ticketingproject.kotlin.*$*' \
    --ignore-missing-classes --only-incompatible \
    --error-on-binary-incompatibility --error-on-source-incompatibility 2>target/api-errors; then
    exit 0
fi
cat target/api-errors >&2
# The error lists the breaks on one line. Each ends with its kind, such as `:METHOD_REMOVED`.
sed -n 's/^E: There is at least one incompatibility: //p' target/api-errors | grep -oE '[^,][^:]*:[A-Z_]+' | sed 's/^/break: /'
exit 3
