#!/bin/sh
# Compiles and runs the releases' examples, and their programs in released/COMMIT, with today's jars.
# Run build-jars.sh first. Usage: run-released.sh [--own] CLONE COMMIT [CLONE COMMIT]...
# --own takes the jars that check-api.sh has built for the first release instead, to check a new program.
set -eu
client=$(dirname "$0")
jars=$client/target/jars
if [ "$1" = --own ]; then
    shift
    jars=$client/target/released/$(basename "$1")/target/jars
fi
clients=$client/..
. "$clients/released.sh"
mvn -B -q -f "$client/released/pom.xml" org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath \
    -Dmdep.outputFile="$work/libraries"
path=$(paste -s -d : "$jars"):$(cat "$work/libraries")

while [ $# -gt 0 ]; do
    old=$1/clients/java
    # Every release must have these, and may have more. Each file is a program.
    ls "$old/examples/quickstart/src/main/java/Main.java" "$old/kotlin/src/test/kotlin/Quickstart.kt" \
        "$client/released/$2/Application.java"
    find "$old/examples" "$client/released/$2" -name '*.java' -o -name '*.kt'
    # A release that reuses an earlier one's programs may add its own.
    find "$client/released" -path "*/$(basename "$1")/Application.java"
    shift 2
done > "$work/sources"

while read -r source <&3; do
    is_new "$source" || continue
    echo "$source"
    rm -rf "$work/classes"
    class=$(sed -n 's/^package \([a-z.]*\).*/\1./p' "$source")$(basename "${source%.*}")
    case $source in
    *.java) javac -J-XX:TieredStopAtLevel=1 -cp "$path" -d "$work/classes" "$source" ;;
    *)
        java -XX:TieredStopAtLevel=1 -cp "$path" org.jetbrains.kotlin.cli.jvm.K2JVMCompiler -no-stdlib -no-reflect \
            -jvm-target 17 -cp "$path" -d "$work/classes" "$source"
        class=${class}Kt
        ;;
    esac
    java -ea -XX:TieredStopAtLevel=1 -cp "$work/classes:$path" "$class"
done 3< "$work/sources"
