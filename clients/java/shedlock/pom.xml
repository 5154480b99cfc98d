<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>tenure</groupId>
    <artifactId>tenure-parent</artifactId>
    <version>0.1.4</version>
  </parent>
  <artifactId>tenure-shedlock</artifactId>
  <description>A LockProvider for ShedLock</description>

  <properties>
    <java.root>${project.basedir}/..</java.root>
    <module.name>tenure.shedlock</module.name>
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
      <groupId>net.javacrumbs.shedlock</groupId>
      <artifactId>shedlock-core</artifactId>
      <version>${shedlock.version}</version>
      <scope>provided</scope>
    </dependency>
    <dependency>
      <groupId>net.javacrumbs.shedlock</groupId>
      <artifactId>shedlock-spring</artifactId>
      <version>${shedlock.version}</version>
      <scope>test</scope>
    </dependency>
    <dependency>
      <groupId>net.javacrumbs.shedlock</groupId>
      <artifactId>shedlock-test-support</artifactId>
      <version>6.6.1</version>
      <scope>test</scope>
      <exclusions>
        <exclusion><groupId>ch.qos.logback</groupId><artifactId>*</artifactId></exclusion>
      </exclusions>
    </dependency>
    <dependency>
      <groupId>org.springframework</groupId>
      <artifactId>spring-context</artifactId>
      <version>${spring.version}</version>
      <scope>test</scope>
    </dependency>
  </dependencies>
</project>
