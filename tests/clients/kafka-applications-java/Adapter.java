// Starts the applications of Apache Kafka. See "Kafka's applications" in ../README.md.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.apache.kafka.connect.cli.ConnectDistributed;
import org.apache.kafka.connect.mirror.MirrorMaker;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.kstream.JoinWindows;
import org.apache.kafka.streams.kstream.KStream;

public class Adapter {
  static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));

  public static void main(String[] args) {
    System.setProperty("org.slf4j.simpleLogger.showDateTime", "true");
    if (args[0].equals("client")) {
      Map<String, Cluster> clusters = new HashMap<>();
      INPUT.lines().map(line -> line.split(" ")).forEach(words -> {
        try {
          System.out.println("ok " + clusters.computeIfAbsent(words[0], Cluster::new).call(words));
        } catch (Exception error) {
          System.out.println(error.toString().replace('\n', ' '));
        }
      });
      System.exit(0);
    }
    new Thread(() -> {
      INPUT.lines().forEach(line -> {});
      System.exit(0);
    }).start();
    switch (args[0]) {
      case "connect" -> ConnectDistributed.main(new String[] {args[1]});
      case "mirror" -> MirrorMaker.main(new String[] {args[1]});
      default -> streams(args[1], args[2], args[3]);
    }
  }

  static void streams(String servers, String stateFolder, String guarantee) {
    var builder = new StreamsBuilder();
    KStream<String, String> lines = builder.stream("lines");
    var words = lines.flatMapValues(line -> List.of(line.split(" "))).groupBy((key, word) -> word);
    words.count().toStream().mapValues(count -> count.toString()).to("counts");
    var window = JoinWindows.ofTimeDifferenceWithNoGrace(Duration.ofHours(1));
    lines.join(builder.<String, String>stream("notes"), (line, note) -> line + "/" + note, window).to("pairs");

    var config = new Properties();
    config.putAll(Map.of(
        "application.id", "words",
        "bootstrap.servers", servers,
        "state.dir", stateFolder,
        "processing.guarantee", guarantee,
        "default.key.serde", Serdes.StringSerde.class,
        "default.value.serde", Serdes.StringSerde.class,
        "commit.interval.ms", 500,
        "repartition.purge.interval.ms", 1000,
        "session.timeout.ms", 10000));
    var streams = new KafkaStreams(builder.build(), config);
    streams.setStateListener((state, previous) -> {
      if (state == KafkaStreams.State.ERROR) {
        Runtime.getRuntime().halt(1);
      }
    });
    Runtime.getRuntime().addShutdownHook(new Thread(streams::close));
    streams.start();
  }

  /** The clients of one cluster. Its topics have three partitions, and numbers as values. */
  static class Cluster {
    final Map<String, Object> config;
    final Admin admin;
    final KafkaProducer<String, String> producer;

    Cluster(String servers) {
      config = Map.of("bootstrap.servers", servers);
      admin = Admin.create(config);
      producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
    }

    static List<TopicPartition> partitions(String topic) {
      return IntStream.range(0, 3).mapToObj(number -> new TopicPartition(topic, number)).toList();
    }

    String call(String[] words) throws Exception {
      String verb = words[1];
      String topic = words[2];
      var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
      switch (verb) {
        case "create" -> admin.createTopics(List.of(new NewTopic(topic, 3, (short) 3))).all().get();
        case "set" -> {
          var edit = new AlterConfigOp(new ConfigEntry(words[3], words[4]), AlterConfigOp.OpType.SET);
          admin.incrementalAlterConfigs(Map.of(resource, List.of(edit))).all().get();
        }
        case "get" -> {
          return admin.describeConfigs(List.of(resource)).all().get().get(resource).get(words[3]).value();
        }
        case "trim" -> {
          var before = RecordsToDelete.beforeOffset(Long.parseLong(words[3]));
          admin.deleteRecords(partitions(topic).stream().collect(Collectors.toMap(p -> p, p -> before))).all().get();
        }
        case "send" -> {
          List<Future<?>> sent = new ArrayList<>();
          for (int value = Integer.parseInt(words[3]); value < Integer.parseInt(words[4]); value++) {
            sent.add(producer.send(new ProducerRecord<>(topic, value % 3, "key", "" + value)));
          }
          for (var outcome : sent) {
            outcome.get();
          }
        }
        default -> {
          admin.describeTopics(List.of(topic)).allTopicNames().get(); // a consumer would create it
          return read(verb, topic, words.length > 3 ? words[3] : null);
        }
      }
      return "";
    }

    String read(String verb, String topic, String group) {
      Map<String, Object> own = new HashMap<>(config);
      own.putAll(Map.of("enable.auto.commit", false, "fetch.max.wait.ms", 50));
      own.put("auto.offset.reset", verb.equals("pending") ? "none" : "earliest");
      own.put("group.id", group);
      own.values().remove(null);
      try (var consumer = new KafkaConsumer<>(own, new StringDeserializer(), new StringDeserializer())) {
        if (verb.equals("consume")) {
          consumer.subscribe(List.of(topic));
        } else {
          consumer.assign(partitions(topic));
        }
        var ends = consumer.endOffsets(partitions(topic));
        List<String> values = new ArrayList<>();
        while (consumer.assignment().isEmpty()
            || ends.keySet().stream().anyMatch(p -> consumer.position(p) < ends.get(p))) {
          consumer.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
        }
        if (verb.equals("consume")) {
          consumer.commitSync();
        }
        return String.join(" ", values);
      }
    }
  }
}
