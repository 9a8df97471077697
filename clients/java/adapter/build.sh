#!/bin/sh
# Builds the adapter into target/adapter, with an archive of its classes, so that it starts quickly.
# --without-kotlin is quicker and downloads nothing, but that adapter has only api=sync.
set -eu
cd "$(dirname "$0")/../../.." # Java requires the archive to be used from the folder it was created in.
out=clients/java/target/adapter
built=$out/built${1:-}
sum=$(find clients/java/src/main clients/java/adapter clients/java/kotlin/src/main \
    clients/java/kotlin/adapter -type f -exec cksum {} + | sort | cksum)
if [ -e "$built" ] && [ "$(cat "$built")" = "$sum" ]; then
    exit 0
fi
rm -rf "$out"
mkdir -p "$out/classes"
find clients/java/src/main/java clients/java/adapter/src -name '*.java' ! -name module-info.java >"$out/sources"
javac -encoding UTF-8 --release 25 -Xlint:all -Werror -d "$out/classes" @"$out/sources"
if [ "${1:-}" != --without-kotlin ]; then
    # The optimizing JIT compiler doesn't pay off in such a short run.
    MAVEN_OPTS="-XX:TieredStopAtLevel=1 ${MAVEN_OPTS:-}" \
        mvn -B -q -f clients/java/kotlin/adapter/pom.xml kotlin:compile dependency:unpack-dependencies
fi
jar --create --no-compress --file "$out/adapter.jar" -C "$out/classes" .
# A short training run loads the classes that every run needs.
printf '%s\n' '1 hello' '2 nonce seed=r:07*16 connection=1' \
    '3 open api=sync url=x:7469636b6574696e673a2f2f3132372e302e302e313a31' \
    '4 open api=async url=x:7469636b6574696e67733a2f2f3132372e302e302e313a31' |
    java -XX:ArchiveClassesAtExit="$out/adapter.jsa" -XX:TieredStopAtLevel=1 -XX:+UseSerialGC \
        -cp "$out/adapter.jar" io.github.ticketingproject.adapter.Main >"$out/log" 2>&1
echo "$sum" >"$built"
echo "$sum" >"$out/built--without-kotlin"
