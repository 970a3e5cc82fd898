import dev.weir.client.Message;
import dev.weir.client.Publisher;
import dev.weir.client.PublisherOptions;
import dev.weir.client.WeirClient;
import dev.weir.client.WeirException;
import io.opentelemetry.api.trace.Span;
import io.opentelemetry.api.trace.SpanContext;
import io.opentelemetry.api.trace.TraceFlags;
import io.opentelemetry.api.trace.TraceState;
import io.opentelemetry.context.Context;
import io.opentelemetry.context.Scope;
import io.opentelemetry.sdk.trace.SdkTracerProvider;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;

/** The scenarios that publish. */
final class Publishing {
  private Publishing() {}

  static void singles(WeirClient client, String topic) {
    while (Driver.INPUT.hasNext()) {
      Message message = Message.of(Driver.INPUT.next()).withKey("k").withHeader("h", "v");
      Driver.say("stored", client.publish(topic, message).offset());
    }
  }

  static void traced(WeirClient client, String topic) {
    var state = TraceState.builder().put("a", "1").build();
    var parent = SpanContext.createFromRemoteParent("a".repeat(32), "b".repeat(16), TraceFlags.getSampled(), state);
    Span span = SdkTracerProvider.builder().build().get("driver").spanBuilder("publish")
        .setParent(Context.root().with(Span.wrap(parent))).startSpan();

    Message message = Message.of("");
    Scope scope = span.makeCurrent();
    try (scope) {
      client.publish(topic, message);
      client.publish(topic, message.withHeader("traceparent", "own"));
    }

    client.publish(topic, message);
    Driver.say(span.getSpanContext().getTraceId() + "-" + span.getSpanContext().getSpanId());
  }

  static void batches(WeirClient client, String topic) {
    var options = new PublisherOptions();
    Driver.flag("buffer-bytes").map(Long::parseLong).ifPresent(options::bufferBytes);
    Publisher publisher = client.publisher(topic, options);

    var printed = new ArrayList<CompletableFuture<?>>();
    while (Driver.INPUT.hasNext()) {
      String line = Driver.INPUT.next();
      switch (line) {
        case "echo" -> Driver.say("echo");
        case "flush" -> {
          drain(publisher::flush, printed);
          Driver.say("flushed");
        }
        default -> printed.add(publish(publisher, line.split(" ")));
      }
    }
    drain(publisher::close, printed);
  }

  private static CompletableFuture<?> publish(Publisher publisher, String[] words) {
    String value = words[1];
    Message message = Message.of(value.startsWith("*") ? "x".repeat(Integer.parseInt(value.substring(1))) : value);
    if (!words[0].equals("-")) {
      message = message.withKey(words[0]);
    }
    if (words.length > 2) {
      message = message.withDelay(Duration.ofMillis(Long.parseLong(words[2])));
    }

    return publisher.publish(message)
        .handle((position, error) -> error == null
            ? "stored " + value + " " + position.partition() + " " + position.offset()
            : "failed " + value + " " + Driver.reasonOf((WeirException) error))
        .thenAccept(Driver::say);
  }

  private static void drain(Runnable flush, List<CompletableFuture<?>> printed) {
    try {
      flush.run();
    } catch (WeirException reported) {
      // The futures print each failure.
    }

    // A flush does not wait for a callback that a full pipe blocks.
    printed.forEach(CompletableFuture::join);
    printed.clear();
  }
}
