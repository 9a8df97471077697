<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0"
         xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
  <!-- Compiles the README's example with the oldest supported Kotlin, against the artifact and its
       dependencies. The profile oldest-kotlin of ../../all/pom.xml adds this module. -->
  <modelVersion>4.0.0</modelVersion>

  <groupId>io.github.ticketing-project</groupId>
  <artifactId>ticketing-oldest-kotlin</artifactId>
  <version>1.3.0</version>
  <packaging>pom</packaging>

  <dependencies>
    <dependency>
      <groupId>io.github.ticketing-project</groupId>
      <artifactId>ticketing-client-kotlin</artifactId>
      <version>${project.version}</version>
    </dependency>
  </dependencies>

  <build>
    <directory>../target/oldest</directory>
    <plugins>
      <plugin>
        <groupId>org.jetbrains.kotlin</groupId>
        <artifactId>kotlin-maven-plugin</artifactId>
        <!-- The first Kotlin that can target Java 25. -->
        <version>2.3.0</version>
        <configuration>
          <jvmTarget>25</jvmTarget>
          <sourceDirs>
            <sourceDir>${project.basedir}/../src/test/kotlin/Quickstart.kt</sourceDir>
          </sourceDirs>
        </configuration>
        <executions>
          <execution>
            <goals>
              <goal>compile</goal>
            </goals>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>
</project>
