<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>tenure</groupId>
    <artifactId>tenure-parent</artifactId>
    <version>0.2.0</version>
  </parent>
  <artifactId>tenure</artifactId>
  <description>Leader election through the HTTP port of Tenure, without dependencies</description>

  <properties>
    <java.root>${project.basedir}/..</java.root>
    <module.name>tenure</module.name>
  </properties>

  <build>
    <plugins>
      <!-- The tests of the plug-ins start their nodes with the same code. -->
      <plugin>
        <artifactId>maven-jar-plugin</artifactId>
        <executions>
          <execution>
            <goals><goal>test-jar</goal></goals>
            <configuration><includes><include>tenure/support/**</include></includes></configuration>
          </execution>
        </executions>
      </plugin>
    </plugins>
  </build>
</project>
