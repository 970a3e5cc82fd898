package dev.weir.client;

import java.time.Duration;

/** Options of {@link WeirClient#publisher}. Later changes do not affect the publisher. */
public final class PublisherOptions {
  long bufferBytes = 8 << 20;
  /** Null for the client's timeout. */
  Duration timeout;

  /** Limits the messages whose futures are not complete. Each counts its size and 100 bytes. Default: 8 MiB. */
  public PublisherOptions bufferBytes(long bytes) {
    Arguments.checkRange("bufferBytes", bytes, 1, Long.MAX_VALUE);
    bufferBytes = bytes;
    return this;
  }

  /** Sets the time after which an unanswered message fails. Default: the client's timeout. */
  public PublisherOptions timeout(Duration time) {
    timeout = Arguments.positive("timeout", time);
    return this;
  }
}
