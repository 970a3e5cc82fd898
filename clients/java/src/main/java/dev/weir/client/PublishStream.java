package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.WARNING;

import dev.weir.client.PublishBuffer.Demand;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.Arrays;
import java.util.List;
import java.util.Queue;
import java.util.UUID;
import java.util.concurrent.Future;
import java.util.function.Predicate;
import weir.v1.PublisherGrpc;
import weir.v1.Weir.PublishMessagesRequest;
import weir.v1.Weir.PublishMessagesResponse;
import weir.v1.Weir.PublishOpen;
import weir.v1.Weir.PublishRoute;

/** Sends the messages of a publisher, and repeats unanswered requests on new streams. Only the event loop uses it. */
final class PublishStream {
  /** With this many unanswered requests, only full ones follow. */
  private static final int PARTIAL_REQUESTS_MAX = 2;
  private static final int REQUESTS_MAX = 8;
  private static final Duration IDLE_MAX = Duration.ofSeconds(30);
  private static final Duration TICK = Duration.ofMillis(250);

  private record SentRequest(PublishMessagesRequest request, List<PendingPublish> batch) {}

  private final Brokers brokers;
  private final PublishOpen opening;
  private final PublishBuffer buffer;
  private final Completer completer;
  private final Duration timeout;
  private final Queue<SentRequest> unanswered = new ArrayDeque<>();
  private final Backoff backoff = new Backoff();
  private Call<PublishMessagesRequest, PublishMessagesResponse> call;
  /** Null until the current stream has responded. */
  private PublishRoute route;
  private Future<?> ticker;
  private boolean isPausing;
  private long nextNumber;
  private long lastUseNanos;
  private WeirException lastError;

  PublishStream(Brokers brokers, String topic, PublishBuffer buffer, Duration timeout) {
    this.brokers = brokers;
    this.buffer = buffer;
    this.timeout = timeout;
    opening = PublishOpen.newBuilder().setTopic(topic).setPublisher(UUID.randomUUID().toString()).build();
    completer = new Completer(brokers.loop, buffer);
  }

  /** Opens a stream if one is needed, and sends the requests that are due. */
  void advance() {
    if (call == null && !isPausing) {
      if (!unanswered.isEmpty() || buffer.ask(Demand.ANY, 0)) {
        open();
      } else {
        close();
      }
    }

    while (route != null && buffer.ask(demand(), route.getRequestBytes())) {
      send(buffer.takeRequest());
    }
  }

  void close() {
    disconnect();
    if (ticker != null) {
      ticker.cancel(false);
      ticker = null;
    }
  }

  private Demand demand() {
    if (unanswered.size() < PARTIAL_REQUESTS_MAX) {
      return Demand.ANY;
    }
    return unanswered.size() < REQUESTS_MAX ? Demand.FULL : Demand.NONE;
  }

  private void open() {
    lastUseNanos = System.nanoTime();
    if (ticker == null) {
      ticker = brokers.loop.every(TICK, this::tick);
    }

    call = new Call<>(brokers, PublisherGrpc.getPublishMessagesMethod(), this::onResponse, this::onEnd);
    call.send(PublishMessagesRequest.newBuilder().setOpen(opening).build());
    unanswered.forEach(sent -> call.send(sent.request()));
  }

  private void send(List<PendingPublish> batch) {
    var request = PublishMessagesRequest.newBuilder().setFirstNumber(nextNumber).setRoute(route);
    batch.forEach(pending -> request.addMessages(pending.message));
    nextNumber += batch.size();
    lastUseNanos = System.nanoTime();

    var sent = new SentRequest(request.build(), batch);
    unanswered.add(sent);
    call.send(sent.request());
  }

  private void onResponse(PublishMessagesResponse response) {
    if (response.hasRoute()) {
      route = response.getRoute();
    }
    if (response.getOffsetsCount() > 0) {
      answer(unanswered.element().batch(), response);
      unanswered.remove();
      backoff.reset();
      lastError = null;
    }

    call.requestResponse();
    advance();
  }

  private void answer(List<PendingPublish> batch, PublishMessagesResponse response) {
    var outcomes = new Object[batch.size()];
    Arrays.setAll(outcomes, index -> new Position(response.getPartitions(index), response.getOffsets(index)));
    for (var failed : response.getFailuresList()) {
      WeirException error = WeirException.of(failed.getError());
      failed.getIndexesList().forEach(index -> outcomes[index] = error);
      recordFailures(failed.getIndexesCount(), error);
    }

    for (int index = 0; index < outcomes.length; index++) {
      batch.get(index).answer(outcomes[index], brokers.loop);
    }
    completer.add(batch);
  }

  private void onEnd(WeirException error) {
    if (error == null || error.isTransient()) {
      lastError = error;
      call.connection.retire();
      pause();
    } else {
      while (!unanswered.isEmpty()) {
        fail(unanswered.remove().batch(), error);
      }
      fail(buffer.takeWhile(pending -> true), error);
    }

    disconnect();
    advance();
  }

  private void pause() {
    isPausing = true;
    brokers.loop.after(backoff.next(), () -> {
      isPausing = false;
      advance();
    });
  }

  private void tick() {
    long now = System.nanoTime();
    Predicate<PendingPublish> isOverdue = pending -> now - pending.acceptedNanos >= timeout.toNanos();
    while (!unanswered.isEmpty() && isOverdue.test(unanswered.element().batch().get(0))) {
      // On this stream, a late response would be taken for that of the next request.
      disconnect();
      timeOut(unanswered.remove().batch(), "the message may be stored, but was not confirmed");
    }
    timeOut(buffer.takeWhile(isOverdue), "the message is not stored, since it could not be sent");

    if (unanswered.isEmpty() && now - lastUseNanos >= IDLE_MAX.toNanos()) {
      disconnect();
    }
    advance();
  }

  private void timeOut(List<PendingPublish> batch, String outcome) {
    if (!batch.isEmpty()) {
      fail(batch, WeirException.timeout(outcome + " within " + timeout.toMillis() + " ms", lastError));
    }
  }

  private void fail(List<PendingPublish> batch, WeirException error) {
    if (!batch.isEmpty()) {
      recordFailures(batch.size(), error);
      batch.forEach(pending -> pending.answer(error, brokers.loop));
      completer.add(batch);
    }
  }

  private void recordFailures(int count, WeirException error) {
    LOG.log(WARNING, count + " of the messages for " + opening.getTopic() + " failed: " + error.getMessage());
    buffer.recordFailures(count, error);
  }

  private void disconnect() {
    if (call != null) {
      call.cancel();
    }
    call = null;
    route = null;
  }
}
