package dev.weir.client;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;
import java.util.function.BooleanSupplier;
import java.util.function.Predicate;

/** The bounded buffer between the threads that publish and the event loop. Messages leave it in order. */
final class PublishBuffer {
  private static final int BUFFER_OVERHEAD_BYTES = 100;
  private static final int REQUEST_OVERHEAD_BYTES = 32;
  private static final int REQUEST_MESSAGES_MAX = 10_000;

  /** Which request the stream can send. */
  enum Demand { ANY, FULL, NONE }

  private final String topic;
  private final long capacity;
  private final Queue<PendingPublish> unsent = new ArrayDeque<>();
  /** Threads get room in turn, or small messages would starve a large one. */
  private final Queue<Thread> waiters = new ArrayDeque<>();
  private long unsentBytes;
  private Demand demand = Demand.ANY;
  private long requestBytes;
  // These totals only grow, so they also mark places in the order of messages.
  private long acceptedBytes;
  private long answeredBytes;
  private long completedBytes;
  private long failures;
  private WeirException firstFailure;
  private boolean isClosed;

  PublishBuffer(String topic, long capacity) {
    this.topic = topic;
    this.capacity = capacity;
  }

  /** Waits for room, and returns true if the caller must wake the stream. */
  synchronized boolean add(PendingPublish pending) {
    long cost = pending.bytes + BUFFER_OVERHEAD_BYTES;
    if (!waiters.isEmpty() || !hasRoom(cost, completedBytes)) {
      awaitRoom(cost);
    }
    if (isClosed) {
      throw new IllegalStateException("the publisher of " + topic + " is closed");
    }

    pending.acceptedNanos = System.nanoTime();
    unsent.add(pending);
    unsentBytes += pending.bytes + REQUEST_OVERHEAD_BYTES;
    acceptedBytes += cost;

    boolean wakes = meetsDemand();
    if (wakes) {
      demand = Demand.NONE;
    }
    return wakes;
  }

  private boolean hasRoom(long cost, long releasedBytes) {
    return acceptedBytes == releasedBytes || acceptedBytes - releasedBytes + cost <= capacity;
  }

  private void awaitRoom(long cost) {
    if (Completer.isInCallback()) {
      waitUntil(() -> hasRoom(cost, releasedBytes()));
      return;
    }

    Thread thread = Thread.currentThread();
    waiters.add(thread);
    try {
      waitUntil(() -> isClosed || waiters.peek() == thread && hasRoom(cost, releasedBytes()));
    } finally {
      waiters.remove(thread);
      notifyAll();
    }
  }

  /** A callback waits only for answers, because the completion of later futures waits for the callback. */
  private long releasedBytes() {
    return Completer.isInCallback() ? answeredBytes : completedBytes;
  }

  /** Returns true if a request is due. Otherwise the message that makes one due wakes the stream. */
  synchronized boolean ask(Demand wanted, long bytesPerRequest) {
    demand = wanted;
    requestBytes = bytesPerRequest;

    boolean isDue = meetsDemand();
    if (isDue) {
      demand = Demand.NONE;
    }
    return isDue;
  }

  private boolean meetsDemand() {
    return switch (demand) {
      case ANY -> !unsent.isEmpty();
      case FULL -> unsentBytes > requestBytes || unsent.size() >= REQUEST_MESSAGES_MAX;
      case NONE -> false;
    };
  }

  synchronized List<PendingPublish> takeRequest() {
    var batch = new ArrayList<PendingPublish>();
    long before = unsentBytes;
    do {
      batch.add(takeOldest());
    } while (!unsent.isEmpty() && batch.size() < REQUEST_MESSAGES_MAX
        && before - unsentBytes + unsent.element().bytes + REQUEST_OVERHEAD_BYTES <= requestBytes);
    return batch;
  }

  synchronized List<PendingPublish> takeWhile(Predicate<PendingPublish> condition) {
    var batch = new ArrayList<PendingPublish>();
    while (!unsent.isEmpty() && condition.test(unsent.element())) {
      batch.add(takeOldest());
    }
    return batch;
  }

  private PendingPublish takeOldest() {
    PendingPublish oldest = unsent.remove();
    unsentBytes -= oldest.bytes + REQUEST_OVERHEAD_BYTES;
    return oldest;
  }

  void onAnswered(List<PendingPublish> batch) {
    release(costOf(batch), 0);
  }

  void onCompleted(List<PendingPublish> batch) {
    release(0, costOf(batch));
  }

  private synchronized void release(long answered, long completed) {
    answeredBytes += answered;
    completedBytes += completed;
    notifyAll();
  }

  private static long costOf(List<PendingPublish> batch) {
    return batch.stream().mapToLong(pending -> pending.bytes + BUFFER_OVERHEAD_BYTES).sum();
  }

  synchronized void recordFailures(int count, WeirException error) {
    if (failures == 0) {
      firstFailure = error;
    }
    failures += count;
  }

  /** Throws if messages have failed since the previous call. */
  synchronized void reportFailures() {
    long count = failures;
    failures = 0;
    if (count > 0) {
      throw new WeirException(count + " of the messages for " + topic + " failed; the first error: ", firstFailure);
    }
  }

  synchronized void awaitEarlier() {
    long end = acceptedBytes;
    waitUntil(() -> releasedBytes() >= end);
  }

  synchronized void close() {
    // The callbacks of earlier messages may still publish.
    awaitEarlierUninterruptibly();

    isClosed = true;
    notifyAll();
    awaitEarlierUninterruptibly();
  }

  private void awaitEarlierUninterruptibly() {
    long end = acceptedBytes;
    boolean wasInterrupted = false;
    while (releasedBytes() < end) {
      try {
        wait();
      } catch (InterruptedException interrupted) {
        wasInterrupted = true;
      }
    }

    if (wasInterrupted) {
      Thread.currentThread().interrupt();
    }
  }

  private void waitUntil(BooleanSupplier condition) {
    try {
      while (!condition.getAsBoolean()) {
        wait();
      }
    } catch (InterruptedException interrupted) {
      throw WeirException.interrupted();
    }
  }
}
