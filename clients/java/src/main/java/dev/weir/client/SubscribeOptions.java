package dev.weir.client;

import java.time.Duration;

/** Options of {@link WeirClient#subscribe}. Later changes do not affect the subscription. */
public final class SubscribeOptions {
  private static final int CONCURRENCY_MAX = 10_000;
  private static final int PREFETCH_MAX = 100_000;

  int concurrency = 1;
  /** 0 lets the broker adapt it. */
  int prefetch;
  Duration leaseMax = Duration.ofHours(1);

  /** Sets the number of threads that run the handler. Messages with the same key never run together. Default: 1. */
  public SubscribeOptions concurrency(int threads) {
    Arguments.checkRange("concurrency", threads, 1, CONCURRENCY_MAX);
    concurrency = threads;
    return this;
  }

  /** Limits the unsettled messages. Default: 32 or twice the concurrency, and up to 10,000 for quick handlers. */
  public SubscribeOptions prefetch(int messages) {
    Arguments.checkRange("prefetch", messages, 1, PREFETCH_MAX);
    prefetch = messages;
    return this;
  }

  /** Sets the time to settle a started message, after which the consumer returns all its messages. Default: 1 h. */
  public SubscribeOptions leaseMax(Duration time) {
    leaseMax = Arguments.positive("leaseMax", time);
    return this;
  }
}
