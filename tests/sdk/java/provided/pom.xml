<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>shop</groupId>
  <artifactId>provided</artifactId>
  <version>1</version>
  <properties>
    <maven.compiler.release>25</maven.compiler.release>
  </properties>
  <dependencies>
    <dependency>
      <groupId>shop</groupId>
      <artifactId>rules</artifactId>
      <version>1</version>
    </dependency>
    <!-- Older: the stand-ins imitate Pulsar 4.2. -->
    <dependency>
      <groupId>org.apache.pulsar</groupId>
      <artifactId>pulsar-broker</artifactId>
      <version>4.2.4</version>
      <scope>provided</scope>
    </dependency>
  </dependencies>
</project>
