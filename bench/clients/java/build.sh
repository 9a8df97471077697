#!/bin/sh
# Compiles the program into target/classes, and copies its dependencies to target/dependency.
set -eu
cd "$(dirname "$0")"
mvn -B -q -ntp dependency:copy-dependencies
rm -rf target/classes
find ../../../clients/java/src/main/java -name '*.java' ! -name module-info.java >target/sources
javac --release 25 -d target/classes -cp 'target/dependency/*' Bench.java @target/sources
