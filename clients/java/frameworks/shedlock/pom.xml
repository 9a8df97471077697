<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0"
         xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance"
         xsi:schemaLocation="http://maven.apache.org/POM/4.0.0 https://maven.apache.org/xsd/maven-4.0.0.xsd">
  <modelVersion>4.0.0</modelVersion>

  <parent>
    <groupId>io.github.ticketing-project</groupId>
    <artifactId>ticketing-frameworks</artifactId>
    <version>1.3.0</version>
  </parent>
  <artifactId>ticketing-shedlock</artifactId>

  <name>Ticketing for ShedLock</name>
  <description>A ShedLock LockProvider for Ticketing, a distributed lock server</description>
  <url>https://github.com/ticketing-project/ticketing/tree/main/clients/java/frameworks/shedlock</url>

  <properties>
    <module>shedlock</module>
  </properties>

  <dependencies>
    <dependency>
      <groupId>io.github.ticketing-project</groupId>
      <artifactId>ticketing-adapter-support</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>net.javacrumbs.shedlock</groupId>
      <artifactId>shedlock-core</artifactId>
      <version>${shedlock.version}</version>
      <scope>provided</scope>
    </dependency>
  </dependencies>
</project>
