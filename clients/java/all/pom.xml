<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0"
         xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
  <!-- Builds the clients for Java and Kotlin in one go. Users don't install it. -->
  <modelVersion>4.0.0</modelVersion>

  <groupId>io.github.ticketing-project</groupId>
  <artifactId>ticketing-jvm</artifactId>
  <version>1.3.0</version>
  <packaging>pom</packaging>

  <modules>
    <module>..</module>
    <module>../kotlin</module>
  </modules>

  <build>
    <plugins>
      <plugin>
        <!-- Declared here so that one command checks every module. -->
        <groupId>com.diffplug.spotless</groupId>
        <artifactId>spotless-maven-plugin</artifactId>
        <version>3.12.0</version>
      </plugin>
    </plugins>
  </build>

  <profiles>
    <profile>
      <id>oldest-kotlin</id>
      <modules>
        <module>../kotlin/oldest</module>
      </modules>
    </profile>
    <profile>
      <id>frameworks</id>
      <modules>
        <module>../frameworks</module>
        <module>../frameworks/tests</module>
      </modules>
    </profile>
  </profiles>
</project>
