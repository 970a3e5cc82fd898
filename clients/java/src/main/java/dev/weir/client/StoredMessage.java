package dev.weir.client;

import java.time.Instant;
import weir.v1.Weir.ReceivedMessage;

/** A message with its place in a topic. */
public class StoredMessage extends Message {
  private final ReceivedMessage received;

  StoredMessage(ReceivedMessage received) {
    super(received.getMessage());
    this.received = received;
  }

  /** Returns the number of the partition. */
  public int partition() {
    return received.getPartition();
  }

  /** Returns the offset in the partition. */
  public long offset() {
    return received.getOffset();
  }

  /** Returns the time at which the partition's leader appended the message. */
  public Instant appendTime() {
    return Instant.ofEpochMilli(received.getAppendTimeMs());
  }

  @Override
  public boolean equals(Object other) {
    return other instanceof StoredMessage message && received.equals(message.received);
  }

  @Override
  public int hashCode() {
    return 31 * Long.hashCode(offset()) + partition();
  }

  @Override
  public String toString() {
    return "offset " + offset() + " of partition " + partition();
  }
}
