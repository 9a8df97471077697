#!/bin/sh
# Fails if the Java or Kotlin API of a release was changed or removed, or if a program written for that
# release no longer compiles or works. The programs are its examples, and those in released/COMMIT.
#
# Usage: check-api.sh PYTHON RELEASED COMMIT [--own]
# RELEASED is a folder with the release's sources, named after its commit. --own runs the programs
# with the release's own client, to check a new program.
set -eu
python=$1
released=$(cd "$2" && pwd)
commit=$3
cd "$(dirname "$0")"
old=target/released/$(basename "$released")
new=.
plugin=org.apache.maven.plugins:maven-dependency-plugin:3.8.1
build() {
    # Jars of an earlier version would be found too, and hide the new classes.
    rm -f "$1"/target/ticketing-*.jar "$1"/kotlin/target/ticketing-*.jar "$1"/frameworks/*/target/ticketing-*.jar
    mvn -B -q -f "$1/all/pom.xml" package -Dmaven.test.skip -Pframeworks
}
jars() {
    for module in . kotlin frameworks/support frameworks/shedlock frameworks/spring-integration frameworks/spring-boot; do
        [ ! -d "$1/$module" ] || ls "$1/$module"/target/ticketing-*[0-9].jar
    done | paste -s -d "$2"
}
if [ ! -e "$old/built" ]; then
    rm -rf "$old"
    mkdir -p target/released
    cp -R "$released/clients/java" "$old"
    build "$old"
    mvn -B -q "$plugin:copy" -DoutputDirectory="$old" \
        -Dartifact=com.github.siom79.japicmp:japicmp:0.23.1:jar:jar-with-dependencies
    touch "$old/built"
fi
if [ "${4:-}" = --own ]; then
    new=$old
else
    build .
fi

# The module doesn't export core and wire. Classes such as Outer$name$1 are Kotlin's lambdas.
java -jar "$old"/japicmp-*.jar --old "$(jars "$old" ';')" --new "$(jars "$new" ';')" \
    --exclude 'io.github.ticketingproject.core;io.github.ticketingproject.wire;io.github.ticketingproject.kotlin.*$*' \
    --ignore-missing-classes --only-incompatible \
    --error-on-binary-incompatibility --error-on-source-incompatibility

work=$(mktemp -d)
"$python" -m ticketing_server --listen 127.0.0.1:0 --http-listen 127.0.0.1:0 --ready-file "$work/ready" &
server=$!
trap 'kill "$server"; wait "$server" || true; rm -rf "$work"' EXIT
mvn -B -q -f released/pom.xml "$plugin:build-classpath" -Dmdep.outputFile="$work/libraries"
path=$(jars "$new" :):$(cat "$work/libraries")
find "$old/examples" "released/$commit" -name '*.java' >"$work/sources"
javac -cp "$path" -d "$work/classes" @"$work/sources"
java -XX:TieredStopAtLevel=1 -cp "$path" org.jetbrains.kotlin.cli.jvm.K2JVMCompiler -no-stdlib -no-reflect \
    -jvm-target 17 -cp "$path" -d "$work/classes" "$old/kotlin/src/test/kotlin/Quickstart.kt" \
    $(find "released/$commit" -name '*.kt')
until grep -qs '^pid=' "$work/ready"; do
    kill -0 "$server"
    sleep 0.1
done
TICKETING_URL=$(sed -n 's/^url=//p' "$work/ready")
export TICKETING_URL
programs="Main QuickstartKt Application"
[ ! -e "released/$commit/Coroutines.kt" ] || programs="$programs CoroutinesKt"
[ ! -d "$old/examples/spring-boot" ] || programs="$programs example.Main"
[ ! -e "released/$commit/Adapters.java" ] || programs="$programs Adapters"
for program in $programs; do
    echo "$commit: $program"
    java -ea -XX:TieredStopAtLevel=1 -cp "$work/classes:$path" "$program"
done
