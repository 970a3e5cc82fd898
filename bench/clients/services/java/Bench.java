import static java.nio.charset.StandardCharsets.UTF_8;

import dev.weir.client.Message;
import dev.weir.client.Publisher;
import dev.weir.client.WeirClient;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;
import weir.v1.MetadataGrpc;
import weir.v1.Weir.GetMetadataRequest;

/**
 * Measures Weir's library or Kafka's client, with one call or one handler for each message.
 * Usage: {@code bench-java SYSTEM TASK ADDRESS NAME COUNT}. It prints the seconds, and the resident KiB after a fifth
 * of the messages and at the end.
 */
public final class Bench {
  private static final byte[] VALUE = "x".repeat(100).getBytes(UTF_8);

  private final String address;
  private final String name;
  private final long count;
  private long done;
  private long startNanos;
  private String earlyKib;

  private Bench(String address, String name, long count) {
    this.address = address;
    this.name = name;
    this.count = count;
  }

  public static void main(String[] arguments) {
    if (arguments.length != 5) {
      throw new IllegalArgumentException("usage: bench-java SYSTEM TASK ADDRESS NAME COUNT");
    }

    var bench = new Bench(arguments[2], arguments[3], Long.parseLong(arguments[4]));
    String task = arguments[0] + " " + arguments[1];
    switch (task) {
      case "kafka publish" -> bench.publishWithKafka();
      case "kafka handle" -> bench.handleWithKafka();
      default -> bench.runWithWeir(task);
    }
  }

  private void runWithWeir(String task) {
    try (var client = WeirClient.builder().servers(address).build()) {
      // Both clients connect before the clock starts.
      MetadataGrpc.newBlockingStub(client.channel()).get(GetMetadataRequest.getDefaultInstance());
      Publisher publisher = client.publisher(name);

      switch (task) {
        case "weir publish" -> repeat(() -> publisher.publish(Message.of(VALUE)));
        case "weir lone" -> repeat(() -> publisher.publish(Message.of(VALUE)).join());
        case "weir call" -> repeat(() -> client.publish(name, Message.of(VALUE)));
        case "weir handle" -> handleWithWeir(client);
        default -> throw new IllegalArgumentException("there is no benchmark " + task);
      }
      publisher.flush();
      report();
    }
  }

  private void handleWithWeir(WeirClient client) {
    var handled = new CompletableFuture<Void>();
    try (var subscription = client.subscribe(name, delivery -> {
      countMessage(delivery.value());
      if (done == count) {
        handled.complete(null);
      }
    })) {
      CompletableFuture.anyOf(handled, subscription.ended()).join();
    }
  }

  private void publishWithKafka() {
    Map<String, Object> config = Map.of("bootstrap.servers", address, "acks", "all", "enable.idempotence", true);
    var failure = new CompletableFuture<Void>();
    Callback check = (metadata, error) -> {
      if (error != null) {
        failure.completeExceptionally(error);
      }
    };

    try (var producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer())) {
      producer.partitionsFor(name);
      repeat(() -> producer.send(new ProducerRecord<>(name, VALUE), check));
      producer.flush();

      failure.getNow(null);
      report();
    }
  }

  private void handleWithKafka() {
    Map<String, Object> config =
        Map.of("bootstrap.servers", address, "group.id", "bench-" + UUID.randomUUID(), "auto.offset.reset", "earliest");

    try (var consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer())) {
      consumer.subscribe(List.of(name));
      while (done < count) {
        consumer.poll(Duration.ofSeconds(1)).forEach(record -> countMessage(record.value()));
      }
      consumer.commitSync();
      report();
    }
  }

  private void repeat(Runnable publish) {
    while (done < count) {
      countMessage(VALUE);
      publish.run();
    }
  }

  private void countMessage(byte[] value) {
    if (value.length != VALUE.length) {
      throw new IllegalStateException("a message has " + value.length + " bytes");
    }
    if (done == 0) {
      startNanos = System.nanoTime();
    }
    if (done++ == count / 5) {
      earlyKib = residentKib();
    }
  }

  private void report() {
    System.out.printf(Locale.ROOT, "%.6f %s %s%n", (System.nanoTime() - startNanos) / 1e9, earlyKib, residentKib());
  }

  private static String residentKib() {
    try (Stream<String> lines = Files.lines(Path.of("/proc/self/status"))) {
      return lines.filter(line -> line.startsWith("VmRSS:")).findFirst().orElseThrow().replaceAll("\\D", "");
    } catch (IOException error) {
      throw new UncheckedIOException(error);
    }
  }
}
