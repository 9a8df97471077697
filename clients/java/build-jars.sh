#!/bin/sh
# Builds the jars of today's client, or a release's, and lists them in its target/jars. Usage: build-jars.sh CLIENT
set -eu
cd "$1"
# Jars of an earlier version would be found too, and hide the new classes.
rm -f target/jars target/ticketing-*.jar kotlin/target/ticketing-*.jar frameworks/*/target/ticketing-*.jar
mvn -B -q -f all/pom.xml package -Dmaven.test.skip -Pframeworks
for module in . kotlin frameworks/support frameworks/shedlock frameworks/spring-integration frameworks/spring-boot; do
    [ ! -d "$module" ] || ls "$PWD/$module"/target/ticketing-*[0-9].jar
done > target/jars.partial
mv target/jars.partial target/jars
