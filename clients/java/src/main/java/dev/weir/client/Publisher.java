package dev.weir.client;

import io.grpc.Status;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * Publishes to one topic in automatic batches. Each message is stored once and in the order of its key, also through
 * failures of brokers. Threads may share a publisher.
 */
public final class Publisher implements AutoCloseable {
  private static final int MESSAGE_BYTES_MAX = 32 << 20;

  private final PublishBuffer buffer;
  private final PublishStream stream;
  private final EventLoop loop;
  private final Consumer<Publisher> onClose;

  Publisher(Brokers brokers, String topic, PublisherOptions options, Consumer<Publisher> onClose) {
    this.onClose = onClose;
    loop = brokers.loop;
    buffer = new PublishBuffer(topic, options.bufferBytes);
    stream = new PublishStream(brokers, topic, buffer, Objects.requireNonNullElse(options.timeout, brokers.timeout));
  }

  /**
   * Adds a message to the buffer, and waits only while that is full. The future completes once the message is
   * committed, or fails with a {@link WeirException}. Cancelling the future does not withdraw the message.
   *
   * @throws IllegalStateException if the publisher is closed
   */
  public CompletableFuture<Position> publish(Message message) {
    var pending = new PendingPublish(message.outgoing());
    if (pending.bytes > MESSAGE_BYTES_MAX) {
      var error = new WeirException(Status.Code.INVALID_ARGUMENT, "TOO_LARGE",
          "the message has " + pending.bytes + " bytes, and no topic accepts more than 32 MiB");
      buffer.recordFailures(1, error);
      return CompletableFuture.failedFuture(error);
    }

    if (buffer.add(pending)) {
      loop.execute(stream::advance);
    }
    return pending;
  }

  /**
   * Waits until the futures of all earlier messages are complete.
   *
   * @throws WeirException if a message of any thread has failed since the previous flush
   */
  public void flush() {
    buffer.awaitEarlier();
    buffer.reportFailures();
  }

  /** Flushes, also in an interrupted thread, and refuses further messages. */
  @Override
  public void close() {
    buffer.close();
    loop.execute(stream::close);
    onClose.accept(this);
    buffer.reportFailures();
  }
}
