import static java.nio.charset.StandardCharsets.UTF_8;

import dev.weir.client.Message;
import dev.weir.client.ReadOptions;
import dev.weir.client.StoredMessage;
import dev.weir.client.WeirClient;
import dev.weir.client.WeirException;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.time.Instant;
import java.util.HashMap;
import java.util.Iterator;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import weir.v1.Weir.SubscriptionMode;

/** Lets a test control the Java client through lines of text. conftest.py describes them. */
public final class Driver {
  static final Iterator<String> INPUT = new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().iterator();
  private static final Map<String, String> FLAGS = new HashMap<>();

  private Driver() {}

  public static void main(String[] arguments) {
    for (String argument : arguments) {
      String[] parts = argument.substring("--".length()).split("=", 2);
      FLAGS.put(parts[0], parts.length == 2 ? parts[1] : "");
    }

    try {
      run();
      say("ended");
    } catch (RuntimeException error) {
      say("error", error.toString().replace('\n', ' '));
    }
    // After SIGTERM, the JVM would exit with 143.
    Runtime.getRuntime().halt(0);
  }

  static Optional<String> flag(String name) {
    return Optional.ofNullable(FLAGS.get(name));
  }

  static Optional<Duration> seconds(String name) {
    return flag(name).map(text -> Duration.ofMillis(Math.round(Double.parseDouble(text) * 1000)));
  }

  static void say(Object... words) {
    System.out.println(Stream.of(words).map(String::valueOf).collect(Collectors.joining(" ")));
  }

  static String reasonOf(WeirException error) {
    return error.reason().isEmpty() ? error.code().name() : error.reason();
  }

  private static void run() {
    Duration timeout = seconds("timeout").orElse(Duration.ofMinutes(1));
    try (var client = WeirClient.builder().timeout(timeout).build()) {
      flag("publish").ifPresent(topic -> Publishing.singles(client, topic));
      flag("trace").ifPresent(topic -> Publishing.traced(client, topic));
      flag("publisher").ifPresent(topic -> Publishing.batches(client, topic));
      flag("transact").ifPresentOrElse(
          id -> Transacting.transact(client, id),
          () -> flag("subscribe").ifPresent(name -> Handling.subscribe(client, name)));
      flag("group").ifPresent(name -> Transacting.decide(client.producerGroup(name)));
      flag("work").ifPresent(name -> Handling.work(client, name));
      flag("respond").ifPresent(name -> Handling.respond(client, name));
      flag("request").ifPresent(topic -> request(client, topic, timeout));
      flag("read").ifPresent(topic -> read(client, topic));
      flag("create").ifPresent(name -> create(client, name));
    }
  }

  private static void request(WeirClient client, String topic, Duration timeout) {
    while (INPUT.hasNext()) {
      try {
        say("reply", client.request(topic, Message.of(INPUT.next()), timeout).text());
      } catch (WeirException error) {
        say("failed", reasonOf(error));
      }
    }
  }

  private static void read(WeirClient client, String topic) {
    var options = new ReadOptions();
    flag("partition").map(Integer::parseInt).ifPresent(options::partition);
    flag("offset").map(Long::parseLong).ifPresent(options::fromOffset);
    flag("time-ms").map(Long::parseLong).map(Instant::ofEpochMilli).ifPresent(options::fromTime);
    flag("follow").ifPresent(present -> options.follow());

    try (var reader = client.read(topic, options)) {
      for (StoredMessage message : reader) {
        say("read", message.text(), message.partition(), message.offset(), message.header("h").orElse("-"));
      }
    }
  }

  private static void create(WeirClient client, String name) {
    client.createTopic(name, 3);
    client.createSubscription(name, name, SubscriptionMode.SHARED);
    say("created");
  }
}
