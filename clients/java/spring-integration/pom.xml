<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>tenure</groupId>
    <artifactId>tenure-parent</artifactId>
    <version>0.2.0</version>
  </parent>
  <artifactId>tenure-spring-integration</artifactId>
  <description>A leader initiator for Spring Integration</description>

  <properties>
    <java.root>${project.basedir}/..</java.root>
    <module.name>tenure.spring</module.name>
  </properties>

  <dependencies>
    <dependency>
      <groupId>tenure</groupId>
      <artifactId>tenure</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>tenure</groupId>
      <artifactId>tenure</artifactId>
      <version>${project.version}</version>
      <type>test-jar</type>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>org.springframework.integration</groupId>
      <artifactId>spring-integration-core</artifactId>
      <version>${spring-integration.version}</version>
      <scope>provided</scope>
    </dependency>
  </dependencies>
</project>
