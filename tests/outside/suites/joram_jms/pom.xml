<!-- The tests, and the client that they run with. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>streamlog</groupId>
  <artifactId>joram-jms</artifactId>
  <version>1</version>
  <dependencies>
    <dependency><groupId>org.fusesource.joram-jms-tests</groupId><artifactId>joram-jms-tests</artifactId><version>1.0</version></dependency>
    <dependency><groupId>org.apache.qpid</groupId><artifactId>qpid-jms-client</artifactId><version>1.13.0</version></dependency>
    <dependency><groupId>junit</groupId><artifactId>junit</artifactId><version>4.13.2</version></dependency>
  </dependencies>
</project>
