// LatencyLoad SERVERS TOPIC RATE SECONDS SYNC: publishes records of 1 KiB to a new topic at a fixed rate, and times each
// from when it was due until a consumer has it. With SYNC=true, the topic asks Kafka to sync each write.

import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public class LatencyLoad {
  static final int PARTITIONS = 6;
  static final int RECORD_BYTES = 1024;
  static final Duration SILENCE_MAX = Duration.ofSeconds(60);

  public static void main(String[] args) throws Exception {
    Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
    var topic = args[1];
    int rate = Integer.parseInt(args[2]);
    int records = rate * Integer.parseInt(args[3]);
    var configs = Boolean.parseBoolean(args[4]) ? Map.of("flush.messages", "1") : Map.<String, String>of();

    var servers = Map.<String, Object>of("bootstrap.servers", args[0]);
    var admin = Admin.create(servers);
    admin.createTopics(List.of(new NewTopic(topic, PARTITIONS, (short) 3).configs(configs))).all().get();

    var consumer = new KafkaConsumer<>(servers, new ByteArrayDeserializer(), new ByteArrayDeserializer());
    consumer.assign(IntStream.range(0, PARTITIONS).mapToObj(at -> new TopicPartition(topic, at)).toList());
    consumer.assignment().forEach(consumer::position);
    var settings = Map.<String, Object>of("bootstrap.servers", args[0], "batch.size", 128 << 10);
    var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());

    // The first run warms up the JVM. Its backlog is drained before the second begins.
    long[] latencies = {};
    for (int run = 0; run < 2; run++) {
      new Thread(() -> publish(producer, topic, rate, records)).start();
      latencies = consume(consumer, records);
    }

    Arrays.sort(latencies);
    System.out.println("result of p50 " + latencies[records / 2]);
    System.out.println("result of p99 " + latencies[records / 100 * 99]);
    producer.close();
    consumer.close();
    admin.deleteTopics(List.of(topic)).all().get();
    admin.close();
  }

  static void fail(Throwable error) {
    error.printStackTrace();
    Runtime.getRuntime().halt(1);
  }

  static void publish(KafkaProducer<byte[], byte[]> producer, String topic, int rate, int records) {
    long begun = System.nanoTime();
    for (int sent = 0; sent < records; sent++) {
      long due = begun + sent * 1_000_000_000L / rate;
      while (System.nanoTime() < due) {
        LockSupport.parkNanos(1_000_000);
      }

      var value = ByteBuffer.allocate(RECORD_BYTES).putLong(due).array();
      producer.send(new ProducerRecord<>(topic, value), (stored, error) -> {
        if (error != null) {
          fail(error);
        }
      });
    }
  }

  /** Returns the latency of each record in microseconds. */
  static long[] consume(KafkaConsumer<byte[], byte[]> consumer, int records) {
    var latencies = new long[records];
    for (int received = 0; received < records; ) {
      var polled = consumer.poll(SILENCE_MAX);
      if (polled.isEmpty()) {
        throw new IllegalStateException("only " + received + " of " + records + " records have arrived");
      }

      long now = System.nanoTime();
      for (var record : polled) {
        latencies[received++] = (now - ByteBuffer.wrap(record.value()).getLong()) / 1_000;
      }
    }
    return latencies;
  }
}
