<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0"
         xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
  <!-- Adds Kotlin to the classes of the conformance adapter. ../../adapter/build.sh runs this build.
       Keep the versions the same as in ../pom.xml. -->
  <modelVersion>4.0.0</modelVersion>

  <groupId>io.github.ticketing-project</groupId>
  <artifactId>ticketing-adapter-kotlin</artifactId>
  <version>1.3.0</version>

  <properties>
    <kotlin.version>2.5.0</kotlin.version>
    <!-- Programs in Kotlin 2.3 must be able to read the artifact and its dependencies. -->
    <kotlin.compiler.languageVersion>2.3</kotlin.compiler.languageVersion>
    <kotlin.compiler.apiVersion>2.3</kotlin.compiler.apiVersion>
    <kotlin.compiler.jvmTarget>25</kotlin.compiler.jvmTarget>
    <kotlin.compiler.daemon>false</kotlin.compiler.daemon>
  </properties>

  <dependencies>
    <dependency>
      <groupId>org.jetbrains.kotlin</groupId>
      <artifactId>kotlin-stdlib</artifactId>
      <!-- The oldest supported Kotlin can't read the latest library. -->
      <version>2.3.0</version>
    </dependency>
    <dependency>
      <groupId>org.jetbrains.kotlinx</groupId>
      <artifactId>kotlinx-coroutines-core-jvm</artifactId>
      <version>1.11.0</version>
    </dependency>
  </dependencies>

  <build>
    <directory>../../target/adapter</directory>
    <plugins>
      <plugin>
        <groupId>org.jetbrains.kotlin</groupId>
        <artifactId>kotlin-maven-plugin</artifactId>
        <version>${kotlin.version}</version>
        <configuration>
          <sourceDirs>
            <sourceDir>${project.basedir}/src</sourceDir>
            <sourceDir>${project.basedir}/../src/main/kotlin</sourceDir>
          </sourceDirs>
        </configuration>
      </plugin>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.11.0</version>
        <configuration>
          <outputDirectory>${project.build.outputDirectory}</outputDirectory>
          <excludes>META-INF/**</excludes>
        </configuration>
      </plugin>
    </plugins>
  </build>
</project>
