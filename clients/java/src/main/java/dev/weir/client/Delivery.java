package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.ERROR;

import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletionException;
import java.util.stream.Stream;
import weir.v1.Weir.NackIdsRequest;

/**
 * A message that a subscription delivers. Any thread may settle it, and only the first settlement counts. Settlements
 * are sent in the background; if one is lost, the message is redelivered.
 */
public final class Delivery extends StoredMessage {
  private static final Duration DELAY_MAX = Duration.ofDays(1);
  private static final long BACKOFF_MILLIS_MIN = 100;
  private static final long BACKOFF_MILLIS_MAX = 10_000;
  private static final int DETAIL_BYTES_MAX = 255;
  private static final int CAUSES_MAX = 32;

  private final Lease lease;
  private final Dispatcher dispatcher;
  private volatile RuntimeException commitError;

  Delivery(Lease lease, Dispatcher dispatcher) {
    super(lease.received);
    this.lease = lease;
    this.dispatcher = dispatcher;
  }

  /** Returns 1 plus the number of failed deliveries. */
  public int attempt() {
    return lease.received.getDeliveryAttempt();
  }

  /** Returns the topic if the subscription reads several, and otherwise an empty text. */
  public String topic() {
    return lease.received.getTopic();
  }

  /** Leaves the message unsettled when the handler returns. Later messages of its key wait until it is settled. */
  public void keep() {
    dispatcher.keep(lease);
  }

  /** Acknowledges the message. */
  public void ack() {
    dispatcher.ack(lease);
  }

  /** Settles the message as if the handler had thrown this error. */
  public void nack(Throwable error) {
    for (Throwable cause : withCauses(error)) {
      if (cause instanceof RejectException) {
        reject(cause.getMessage());
        return;
      }
      if (cause instanceof CommitException commit && commit.outcome() == CommitException.Outcome.FENCED) {
        // The message has not caused this failure, and every further message would fail too.
        dispatcher.stop(commit);
        dispatcher.nack(lease, NackIdsRequest.newBuilder().setUncounted(true));
        return;
      }
    }

    Throwable cause = error instanceof CompletionException && error.getCause() != null ? error.getCause() : error;
    var request = NackIdsRequest.newBuilder().setError(shortened(describe(cause)));
    if (!lease.terms.getHasBackoff()) {
      request.setDelayMs(backoffMillis(attempt()));
    }
    LOG.log(ERROR, "the handler of " + dispatcher.subscription + " has failed at " + this, cause);
    dispatcher.nack(lease, request);
  }

  /** Counts a failed delivery, and has the message redelivered after a delay of at most one day. */
  public void nack(Duration delay) {
    Arguments.checkRange("the delay in ms", delay.toMillis(), 0, DELAY_MAX.toMillis());
    dispatcher.nack(lease, NackIdsRequest.newBuilder().setDelayMs(delay.toMillis()));
  }

  /** Makes the message a dead letter. It is dropped if the subscription has no dead-letter topic. */
  public void reject(String reason) {
    dispatcher.nack(lease, NackIdsRequest.newBuilder().setReject(shortened(reason)));
  }

  String subscription() {
    return dispatcher.subscription;
  }

  String ackId() {
    return lease.received.getAckId();
  }

  /** Returns why the last commit with this message has not acknowledged it, or null. */
  RuntimeException commitError() {
    return commitError;
  }

  void onUncommitted(RuntimeException cause) {
    commitError = cause;
  }

  void onCommitted() {
    commitError = null;
    dispatcher.markSettled(lease);
  }

  static long backoffMillis(int attempt) {
    return (long) Math.min(BACKOFF_MILLIS_MIN * Math.pow(2, attempt - 1), BACKOFF_MILLIS_MAX);
  }

  private static List<Throwable> withCauses(Throwable error) {
    return Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(CAUSES_MAX).toList();
  }

  /** Appends the causes that the error's own text does not include. */
  private static String describe(Throwable error) {
    return withCauses(error).stream().map(Throwable::toString)
        .reduce((text, cause) -> text.contains(cause) ? text : text + ": " + cause).orElseThrow();
  }

  /** Cuts a text between two characters, to the size that brokers accept. */
  static String shortened(String text) {
    ByteString bytes = ByteString.copyFromUtf8(text);
    int size = Math.min(bytes.size(), DETAIL_BYTES_MAX);
    while (!bytes.substring(0, size).isValidUtf8()) {
      size--;
    }
    return bytes.substring(0, size).toStringUtf8();
  }
}
