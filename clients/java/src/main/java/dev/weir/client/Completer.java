package dev.weir.client;

import java.time.Duration;
import java.util.ArrayDeque;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;

/** Completes the futures of a publisher in order. If a callback blocks, another thread continues behind it. */
final class Completer {
  private static final Duration BLOCKED_AFTER = Duration.ofMillis(500);
  private static final int THREADS_MAX = 256;
  private static final ThreadLocal<Boolean> IS_IN_CALLBACK = ThreadLocal.withInitial(() -> false);

  private final EventLoop loop;
  private final PublishBuffer buffer;
  private final Queue<List<PendingPublish>> batches = new ArrayDeque<>();
  private final AtomicInteger threads = new AtomicInteger();
  /** Identifies the thread whose turn it is. */
  private volatile int turn;
  private volatile boolean hasProgressed;
  private Future<?> watchdog;

  Completer(EventLoop loop, PublishBuffer buffer) {
    this.loop = loop;
    this.buffer = buffer;
  }

  static boolean isInCallback() {
    return IS_IN_CALLBACK.get();
  }

  static void asCallback(Runnable task) {
    IS_IN_CALLBACK.set(true);
    try {
      task.run();
    } finally {
      IS_IN_CALLBACK.remove();
    }
  }

  /** Takes the oldest messages of the buffer, which have their outcomes. */
  synchronized void add(List<PendingPublish> batch) {
    buffer.onAnswered(batch);
    batches.add(batch);
    if (batches.size() == 1) {
      watchdog = loop.every(BLOCKED_AFTER, this::replaceIfBlocked);
      startThread();
    }
  }

  private synchronized void replaceIfBlocked() {
    if (!hasProgressed && !batches.isEmpty() && threads.get() < THREADS_MAX) {
      startThread();
    }
    hasProgressed = false;
  }

  private void startThread() {
    int ownTurn = ++turn;
    List<PendingPublish> first = batches.element();
    threads.incrementAndGet();
    loop.callBack(() -> asCallback(() -> completeFrom(first, ownTurn)));
  }

  private void completeFrom(List<PendingPublish> first, int ownTurn) {
    for (var batch = first; batch != null; batch = nextBatch(ownTurn)) {
      for (int index = 0; index < batch.size() && turn == ownTurn; index++) {
        if (!hasProgressed) {
          hasProgressed = true;
        }
        batch.get(index).announce();
      }
    }
    threads.decrementAndGet();
  }

  private synchronized List<PendingPublish> nextBatch(int ownTurn) {
    if (turn != ownTurn) {
      return null;
    }

    buffer.onCompleted(batches.remove());
    if (batches.isEmpty()) {
      watchdog.cancel(false);
    }
    return batches.peek();
  }
}
