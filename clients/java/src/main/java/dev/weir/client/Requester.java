package dev.weir.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import io.grpc.Status;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.function.Function;
import weir.v1.PublisherGrpc;
import weir.v1.RequesterGrpc;
import weir.v1.Weir.InboxMessage;
import weir.v1.Weir.InboxRequest;
import weir.v1.Weir.PublishRequest;
import weir.v1.Weir.ReplyRequest;

/** Publishes requests, and finds their replies in the client's inbox. Its state belongs to the event loop. */
final class Requester {
  private static final String REPLY_TO = "weir-reply-to";
  private static final String CORRELATION_ID = "weir-correlation-id";
  private static final Duration REPLY_TIMEOUT = Duration.ofSeconds(10);

  private record Request(String id, String topic, Message message, Duration timeout,
      CompletableFuture<Message> reply) {}

  private final Brokers brokers;
  private final Backoff backoff = new Backoff();
  private Inbox inbox;

  Requester(Brokers brokers) {
    this.brokers = brokers;
  }

  CompletableFuture<Message> request(String topic, Message message, Duration timeout) {
    Objects.requireNonNull(topic, "topic");
    var reply = new CompletableFuture<Message>();
    var request = new Request(UUID.randomUUID().toString(), topic, new Message(message.outgoing()), timeout, reply);

    brokers.loop.start(reply, () -> {
      Future<?> timer = brokers.loop.after(timeout, () -> reply.completeExceptionally(WeirException.timeout(
          "no reply from the consumers of " + topic + " within " + timeout.toMillis() + " ms", null)));
      reply.whenComplete((value, error) -> timer.cancel(false));
      submit(request);
    });
    return reply;
  }

  void reply(Message request, Message reply) {
    Function<String, byte[]> header = name -> request.headerBytes(name).orElseThrow(() -> new WeirException(
        Status.Code.INVALID_ARGUMENT, "NO_REPLY_TO", "the message has no header " + name + ", so it is no request"));
    var call = ReplyRequest.newBuilder()
        .setAddress(new String(header.apply(REPLY_TO), UTF_8))
        .setMessage(reply.withHeader(CORRELATION_ID, header.apply(CORRELATION_ID)).outgoing());

    try {
      EventLoop.await(new RepeatedCall<>(brokers, RequesterGrpc.getReplyMethod(), call.build()).start(REPLY_TIMEOUT));
    } catch (WeirException error) {
      // A requester that has left, or whose broker is unreachable, must not block the responder.
      if (!error.reason().equals("NO_INBOX")) {
        throw error;
      }
    }
  }

  private void submit(Request request) {
    if (request.reply().isDone()) {
      return;
    }

    // An inbox has no keep-alives, so it follows the other calls away from a frozen broker.
    if (inbox != null && inbox.call.connection.isRetired()) {
      Inbox previous = inbox;
      inbox = null;
      previous.closeIfUnused();
    }
    if (inbox == null) {
      inbox = new Inbox();
    }
    inbox.add(request);
  }

  private final class Inbox {
    private final Map<String, Request> requests = new LinkedHashMap<>();
    private final Call<InboxRequest, InboxMessage> call;
    private String address;

    Inbox() {
      call = new Call<>(brokers, RequesterGrpc.getInboxMethod(), this::onResponse, this::onEnd);
      call.sendLast(InboxRequest.getDefaultInstance());
    }

    void add(Request request) {
      requests.put(request.id(), request);
      request.reply().whenCompleteAsync((reply, error) -> {
        requests.remove(request.id());
        closeIfUnused();
      }, brokers.loop);

      if (address != null) {
        publish(request);
      }
    }

    void closeIfUnused() {
      if (inbox != this && requests.isEmpty()) {
        call.cancel();
      }
    }

    private void publish(Request request) {
      Message message = request.message().withHeader(REPLY_TO, address).withHeader(CORRELATION_ID, request.id());
      var publish = PublishRequest.newBuilder()
          .setTopic(request.topic()).setMessageId(request.id()).addMessages(message.outgoing()).build();

      var stored = new RepeatedCall<>(brokers, PublisherGrpc.getPublishMethod(), publish).start(request.timeout());
      request.reply().whenComplete((reply, error) -> stored.cancel(false));
      stored.exceptionally(error -> {
        request.reply().completeExceptionally(error);
        return null;
      });
    }

    private void onResponse(InboxMessage response) {
      call.requestResponse();
      if (address == null) {
        address = response.getAddress();
        call.limitSilence(null);
        backoff.reset();
        requests.values().forEach(this::publish);
        return;
      }

      var reply = new Message(response.getMessage());
      reply.header(CORRELATION_ID).map(requests::get).ifPresent(request -> request.reply().complete(reply));
    }

    private void onEnd(WeirException error) {
      if (inbox == this) {
        inbox = null;
      }

      WeirException cause = error == null ? WeirException.unavailable("the broker has closed the inbox") : error;
      List<Request> open = List.copyOf(requests.values());
      if (address == null && cause.isTransient()) {
        brokers.loop.after(backoff.next(), () -> open.forEach(Requester.this::submit));
      } else {
        var failure = new WeirException("the reply cannot arrive: ", cause);
        open.forEach(request -> request.reply().completeExceptionally(failure));
      }
    }
  }
}
