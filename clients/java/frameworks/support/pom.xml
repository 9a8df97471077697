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
  <artifactId>ticketing-adapter-support</artifactId>

  <name>Support for the Ticketing adapters</name>
  <description>Code that the framework adapters of Ticketing share; not for direct use</description>
  <url>https://github.com/ticketing-project/ticketing/tree/main/clients/java/frameworks/support</url>

  <properties>
    <module>support</module>
  </properties>

  <dependencies>
    <dependency>
      <groupId>io.github.ticketing-project</groupId>
      <artifactId>ticketing-client</artifactId>
      <version>${project.version}</version>
    </dependency>
  </dependencies>
</project>
