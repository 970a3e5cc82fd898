import com.google.api.gax.batching.FlowControlSettings;
import com.google.api.gax.core.*;
import com.google.api.gax.grpc.GrpcTransportChannel;
import com.google.api.gax.rpc.*;
import com.google.cloud.pubsub.v1.*;
import com.google.gson.Gson;
import com.google.protobuf.ByteString;
import com.google.protobuf.Timestamp;
import com.google.pubsub.v1.*;
import io.grpc.ManagedChannelBuilder;
import java.io.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;

/** Adapter for google-cloud-pubsub; see ../README.md. */
public class Adapter {
  static final String TOPICS = "projects/default/topics/";
  static final String SUBSCRIPTIONS = "projects/default/subscriptions/";
  static final CredentialsProvider ANONYMOUS = NoCredentialsProvider.create();
  static final Gson JSON = new Gson();
  static final Map<String, Publisher> publishers = new ConcurrentHashMap<>();
  static final Map<String, Consumer> consumers = new ConcurrentHashMap<>();

  static class Request {
    @com.google.gson.annotations.SerializedName("do")
    String action;

    long id, outstanding, deadline_ms;
    String client, address, topic, subscription, dead, key, value, ack, as;
  }

  static class Consumer implements MessageReceiverWithAckResponse {
    final Map<String, AckReplyConsumerWithResponse> held = new ConcurrentHashMap<>();
    final String name;
    final Subscriber subscriber;
    boolean isClosed;
    long number;

    Consumer(Request r) {
      var flow = FlowControlSettings.newBuilder().setMaxOutstandingElementCount(r.outstanding);
      name = r.client;
      subscriber =
          Subscriber.newBuilder(SUBSCRIPTIONS + r.subscription, this)
              .setChannelProvider(channel(r))
              .setCredentialsProvider(ANONYMOUS)
              .setFlowControlSettings(flow.build())
              .setMinDurationPerAckExtensionDuration(Duration.ofMillis(r.deadline_ms))
              .setMaxDurationPerAckExtensionDuration(Duration.ofMillis(r.deadline_ms + 1))
              .build();
      consumers.put(name, this);
    }

    @Override
    public synchronized void receiveMessage(PubsubMessage m, AckReplyConsumerWithResponse reply) {
      if (isClosed) {
        reply.nack();
        return;
      }
      var ack = String.valueOf(number++);
      held.put(ack, reply);
      var message = new HashMap<String, Object>(Map.of("ack", ack));
      message.put("value", m.getData().toStringUtf8());
      message.put("key", m.getOrderingKey().isEmpty() ? null : m.getOrderingKey());
      message.put("attempt", Subscriber.getDeliveryAttempt(m));
      write(Map.of("client", name, "message", message));
    }

    void close() {
      subscriber.stopAsync();
      synchronized (this) {
        isClosed = true;
        held.values().forEach(AckReplyConsumerWithResponse::nack);
      }
      if (subscriber.state() != Subscriber.State.FAILED) subscriber.awaitTerminated();
    }
  }

  static void write(Object line) {
    System.out.println(JSON.toJson(line));
  }

  static TransportChannelProvider channel(Request r) {
    var channel = ManagedChannelBuilder.forTarget(r.address).usePlaintext().build();
    return FixedTransportChannelProvider.create(GrpcTransportChannel.create(channel));
  }

  static SubscriptionAdminClient admin(Request r) throws IOException {
    var settings = SubscriptionAdminSettings.newBuilder().setTransportChannelProvider(channel(r));
    return SubscriptionAdminClient.create(settings.setCredentialsProvider(ANONYMOUS).build());
  }

  static synchronized Publisher publisher(Request r) throws IOException {
    var name = r.client + " " + r.topic;
    var publisher = publishers.get(name);
    if (publisher == null) {
      var builder = Publisher.newBuilder(TOPICS + r.topic).setEnableMessageOrdering(true);
      builder.setChannelProvider(channel(r)).setCredentialsProvider(ANONYMOUS);
      publishers.put(name, publisher = builder.build());
    }
    return publisher;
  }

  static Object publish(Request r) throws Exception {
    var key = Objects.toString(r.key, "");
    var message = PubsubMessage.newBuilder().setData(ByteString.copyFromUtf8(r.value));
    var publisher = publisher(r);
    try {
      var id = publisher.publish(message.setOrderingKey(key).build()).get().split("-");
      return Map.of("partition", Long.valueOf(id[0]), "offset", Long.valueOf(id[1]));
    } catch (ExecutionException error) {
      // The library reports an error before it has paused the key. A message that follows an early
      // resumePublish may never be answered, so the next one uses a new publisher.
      publishers.values().remove(publisher);
      throw error;
    }
  }

  static Object handle(Request r) throws Exception {
    var name = SUBSCRIPTIONS + r.subscription;
    switch (r.action) {
      case "hello" -> {
        var library = "google-cloud-pubsub " + GaxProperties.getLibraryVersion(Publisher.class);
        return Map.of("library", library, "can", List.of(), "deadline_ms_min", 10_000);
      }
      case "publish" -> {
        return publish(r);
      }
      case "receive" -> new Consumer(r).subscriber.startAsync().awaitRunning();
      case "settle" -> {
        var reply = consumers.get(r.client).held.remove(r.ack);
        var outcome = (r.as.equals("ack") ? reply.ack() : reply.nack()).get();
        if (outcome != AckResponse.SUCCESSFUL) throw new IOException(outcome.name());
      }
      case "close" -> consumers.remove(r.client).close();
      case "subscribe" -> {
        var wanted = Subscription.newBuilder().setName(name).setTopic(TOPICS + r.topic);
        wanted.getDeadLetterPolicyBuilder().setDeadLetterTopic(TOPICS + r.dead);
        admin(r).createSubscription(wanted.setEnableMessageOrdering(true).build());
      }
      case "rewind" -> {
        var time = Timestamp.newBuilder().setSeconds(1);
        admin(r).seek(SeekRequest.newBuilder().setSubscription(name).setTime(time).build());
      }
      default -> throw new IllegalArgumentException(r.action);
    }
    return Map.of();
  }

  static void answer(Request r) {
    try {
      write(Map.of("id", r.id, "ok", handle(r)));
    } catch (Exception error) {
      var kind = error.getCause() instanceof InvalidArgumentException ? "refused" : "unknown";
      write(Map.of("id", r.id, "error", Map.of("kind", kind, "reason", error.toString())));
    }
  }

  public static void main(String[] arguments) {
    var threads = Executors.newCachedThreadPool();
    var lines = new BufferedReader(new InputStreamReader(System.in)).lines();
    lines.forEach(line -> threads.execute(() -> answer(JSON.fromJson(line, Request.class))));
    System.exit(0);
  }
}
