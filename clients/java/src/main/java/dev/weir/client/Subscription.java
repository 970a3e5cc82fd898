package dev.weir.client;

import java.util.List;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.stream.IntStream;

/** A running consumer. Its threads keep the JVM alive until it ends. */
public final class Subscription implements AutoCloseable {
  private final EventLoop loop;
  private final ReceiveStream stream;
  private final List<Thread> workers;

  Subscription(Brokers brokers, String name, SubscribeOptions options, Handler handler) {
    Objects.requireNonNull(handler, "handler");
    loop = brokers.loop;
    stream = new ReceiveStream(brokers, name, options);
    workers = IntStream.rangeClosed(1, options.concurrency)
        .mapToObj(number -> new Thread(() -> stream.dispatcher.work(handler), "weir-" + name + "-" + number))
        .toList();
  }

  void start() {
    for (Thread worker : workers) {
      worker.setDaemon(false);
      worker.start();
    }
    loop.execute(stream::open);
  }

  /** Returns a future that completes after a stop, or fails with a permanent error such as a missing grant. */
  public CompletableFuture<Void> ended() {
    return loop.handOver(stream.end);
  }

  /**
   * Waits until the consumer has ended.
   *
   * @throws WeirException after a permanent error
   */
  public void await() {
    EventLoop.await(ended());
  }

  /** Starts no further handler, and returns at once. The consumer ends when the running ones are settled. */
  public void stop() {
    stream.dispatcher.stop(null);
  }

  /** Stops, and waits for the end unless the handler itself is the caller. Kept messages get ten seconds. */
  @Override
  public void close() {
    stop();
    if (!isInHandler()) {
      stream.end.exceptionally(logged -> null).join();
    }
  }

  boolean isInHandler() {
    return workers.contains(Thread.currentThread());
  }
}
