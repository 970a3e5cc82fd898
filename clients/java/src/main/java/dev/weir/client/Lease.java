package dev.weir.client;

import com.google.protobuf.ByteString;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import weir.v1.Weir.DeliveryTerms;
import weir.v1.Weir.ReceiveResponse;
import weir.v1.Weir.ReceivedMessage;
import weir.v1.Weir.SubscriptionMode;

/** The state of a message that a consumer holds. The lock of its Dispatcher guards it. */
final class Lease {
  /** An extension must last until the next one. */
  private static final long EXTENSION_MILLIS_MIN = 1_000;
  /** For brokers of version 0.1.0, which do not report the subscription's deadline. */
  private static final long DEADLINE_MILLIS_DEFAULT = 30_000;
  /** For brokers without terms. The subscription's own backoff applies, since it is unknown. */
  private static final DeliveryTerms CAUTIOUS_TERMS = DeliveryTerms.newBuilder()
      .setConfirmStarts(true).setMode(SubscriptionMode.EXCLUSIVE).setHasBackoff(true).build();

  record Key(String topic, ByteString key) {}

  final ReceivedMessage received;
  final Attachment attachment;
  /** The place in the order of arrival. */
  final long number;
  /** Null for a message without a key. */
  final Key key;
  final boolean hasTerms;
  final DeliveryTerms terms;

  boolean hasStarted;
  long startedNanos;
  boolean isInHandler;
  boolean isKept;
  boolean isSettled;
  boolean isLost;
  boolean isOverdue;
  boolean isExtending;
  /** The message arrived before the one that has ended the doubt of its lane. */
  boolean staysInDoubt;
  /** Completes when the broker has answered the start. Null unless the handler must wait for that. */
  CompletableFuture<Void> confirmation;
  /** The doubt that this confirmation can end, or null. */
  Attachment.Doubt doubt;

  private long leasedNanos;
  private long durationMillis;

  Lease(ReceivedMessage received, ReceiveResponse response, Attachment attachment, long number, long arrivalNanos) {
    this.received = received;
    this.attachment = attachment;
    this.number = number;
    key = received.getMessage().hasKey() ? new Key(received.getTopic(), received.getMessage().getKey()) : null;
    hasTerms = response.hasTerms();
    terms = hasTerms ? response.getTerms() : CAUTIOUS_TERMS;
    leasedNanos = arrivalNanos;
    durationMillis = response.getAckDeadlineMs() > 0 ? response.getAckDeadlineMs() : DEADLINE_MILLIS_DEFAULT;
  }

  long extensionMillis() {
    return Math.max(durationMillis, EXTENSION_MILLIS_MIN);
  }

  void onExtended(long sentNanos) {
    isExtending = false;
    leasedNanos = sentNanos;
    durationMillis = extensionMillis();
  }

  /** Returns true if the broker presumably still leases the message to this consumer. */
  boolean isHeld() {
    return !isSettled && !isLost && !attachment.hasEnded;
  }

  boolean needsExtension(long now) {
    return isHeld() && !isExtending && (hasStarted || hasTerms) && isOlderThanThirds(1, now);
  }

  boolean needsConfirmation(long now) {
    return terms.getConfirmStarts() || isOlderThanThirds(2, now) || attachment.isInDoubt(this);
  }

  private boolean isOlderThanThirds(int thirds, long now) {
    return now - leasedNanos > TimeUnit.MILLISECONDS.toNanos(durationMillis) / 3 * thirds;
  }
}
