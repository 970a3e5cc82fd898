// Drives Apache Kafka's Java client. See "The Kafka adapters" in ../README.md.

import java.io.BufferedReader;
import java.io.FileOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.ConsumerRebalanceListener;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Adapter {
  static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));
  static final Map<String, String> ASSIGNORS =
      Map.of("range", "Range", "sticky", "Sticky", "cooperative-sticky", "CooperativeSticky");

  record Owner(PrintStream file) implements ConsumerRebalanceListener {
    public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
      partitions.forEach(p -> file.print("+ " + p.partition() + "\n"));
    }

    public void onPartitionsRevoked(Collection<TopicPartition> partitions) {
      partitions.forEach(p -> file.print("- " + p.partition() + "\n"));
    }
  }

  public static void main(String[] args) throws Exception {
    System.setProperty("org.slf4j.simpleLogger.defaultLogLevel", "error");
    Map<String, Object> config = new HashMap<>(Map.of("bootstrap.servers", args[1]));
    Map<String, String> env = System.getenv();
    if (env.containsKey("KAFKA_MECHANISM")) {
      String login = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"%s\" password=\"%s\";";
      config.putAll(Map.of(
          "security.protocol", "SASL_SSL",
          "ssl.truststore.type", "PEM",
          "ssl.truststore.location", env.get("KAFKA_CA_FILE"),
          "sasl.mechanism", env.get("KAFKA_MECHANISM"),
          "sasl.jaas.config", login.formatted(env.get("KAFKA_USER"), env.get("KAFKA_PASSWORD"))));
    }
    if (args[0].equals("produce")) {
      config.putAll(Map.of("compression.type", args[3], "enable.idempotence", true));
      produce(config, args[2]);
    } else {
      config.put("auto.offset.reset", "earliest");
      if (args.length > 3) {
        config.put("group.id", args[3]);
        config.compute("group.instance.id", (key, old) -> env.get("KAFKA_INSTANCE"));
        config.putAll(args[4].equals("consumer") ? Map.of("group.protocol", "consumer") : Map.of(
            "heartbeat.interval.ms", 500,
            "session.timeout.ms", 45_000,
            "partition.assignment.strategy",
            "org.apache.kafka.clients.consumer." + ASSIGNORS.get(args[4]) + "Assignor"));
      }
      consume(config, args[2]);
    }
  }

  static void produce(Map<String, Object> config, String topic) {
    try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
      INPUT.lines().map(line -> line.split(" ")).forEach(parts -> {
        var record = new ProducerRecord<>(topic, parts[0], parts[1]);
        record.headers().add("key", parts[0].getBytes());
        producer.send(record, (metadata, error) -> {
          if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
          }
        });
      });
    }
  }

  static void consume(Map<String, Object> config, String topic) throws Exception {
    var waiting = new Thread(() -> INPUT.lines().forEach(line -> {}));
    waiting.setDaemon(true);
    waiting.start();
    try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
      if (config.containsKey("group.id")) {
        var file = new FileOutputStream(System.getenv().getOrDefault("KAFKA_OWNERS_FILE", "/dev/null"), true);
        consumer.subscribe(List.of(topic), new Owner(new PrintStream(file)));
      } else {
        var partitions = consumer.partitionsFor(topic).stream();
        consumer.assign(partitions.map(p -> new TopicPartition(topic, p.partition())).toList());
      }
      while (waiting.isAlive()) {
        for (var r : consumer.poll(Duration.ofMillis(100))) {
          System.out.println(r.partition() + " " + r.offset() + " " + r.key() + " " + r.value());
        }
      }
    }
  }
}
