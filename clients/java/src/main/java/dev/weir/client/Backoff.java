package dev.weir.client;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;

/** Pauses that grow. They vary, so that clients do not return all at once. */
final class Backoff {
  private static final long MILLIS_MIN = 100;
  private static final long MILLIS_MAX = 2_000;

  private long millis;

  Duration next() {
    millis = Math.min(Math.max(2 * millis, MILLIS_MIN), MILLIS_MAX);
    return Duration.ofMillis(ThreadLocalRandom.current().nextLong(millis / 2, millis));
  }

  void reset() {
    millis = 0;
  }
}
