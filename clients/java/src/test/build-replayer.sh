#!/bin/sh
# Builds the lockstep replayer into target/replayer, unless its sources are unchanged.
# It compiles only the classes that the core uses, which is quicker than starting Maven.
set -eu
cd "$(dirname "$0")/../.."
out=target/replayer
package=io/github/ticketingproject
sum=$(find src/main src/test/build-replayer.sh src/test/java/$package/core/Replay*.java \
    -type f -exec cksum {} + | sort | cksum)
if [ -e $out/built ] && [ "$(cat $out/built)" = "$sum" ]; then
    exit 0
fi
rm -rf $out
# On the class path, unlike the source path, javac finds the sources but ignores module-info.java.
javac -J-XX:TieredStopAtLevel=1 -J-XX:+UseSerialGC -encoding UTF-8 --release 25 -Xlint:all -Werror \
    -cp src/main/java -d $out src/test/java/$package/core/Replay*.java
echo "$sum" >$out/built
