package dev.weir.client;

import java.time.Duration;

/** Checks of the values in options. */
final class Arguments {
  /** Longer times are shortened to this one, so that they can be counted in nanoseconds. */
  private static final Duration DURATION_MAX = Duration.ofDays(36_500);

  private Arguments() {}

  static Duration positive(String name, Duration value) {
    if (value.isNegative() || value.isZero()) {
      throw new IllegalArgumentException(name + " must be positive, but is " + value);
    }
    return value.compareTo(DURATION_MAX) > 0 ? DURATION_MAX : value;
  }

  static void checkRange(String name, long value, long min, long max) {
    if (value < min || value > max) {
      throw new IllegalArgumentException(name + " must be from " + min + " to " + max + ", but is " + value);
    }
  }
}
