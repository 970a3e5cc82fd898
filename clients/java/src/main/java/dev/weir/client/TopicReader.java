package dev.weir.client;

import java.util.ArrayDeque;
import java.util.Iterator;
import java.util.NoSuchElementException;
import java.util.Optional;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;
import weir.v1.Weir.ReadRequest;
import weir.v1.Weir.ReadResponse;
import weir.v1.Weir.ReceivedMessage;

/** The messages of a topic, without a subscription. One thread reads them once; any thread may close the reader. */
public final class TopicReader implements Iterable<StoredMessage>, AutoCloseable {
  private final EventLoop loop;
  private final ReadStream responses;
  private final Queue<ReceivedMessage> messages = new ArrayDeque<>();
  private volatile boolean hasEnded;

  TopicReader(Brokers brokers, ReadRequest request) {
    loop = brokers.loop;
    responses = new ReadStream(brokers, request);
    fetch();
  }

  /** Returns an iterator that waits for messages, and throws a {@link WeirException} after a permanent error. */
  @Override
  public Iterator<StoredMessage> iterator() {
    return new Iterator<>() {
      @Override
      public boolean hasNext() {
        while (messages.isEmpty() && !hasEnded) {
          fetch();
        }
        return !messages.isEmpty();
      }

      @Override
      public StoredMessage next() {
        if (!hasNext()) {
          throw new NoSuchElementException("the reader has ended");
        }
        return new StoredMessage(messages.remove());
      }
    };
  }

  /** Returns the remaining messages as a stream, which closes the reader when it is closed. */
  public Stream<StoredMessage> stream() {
    return StreamSupport.stream(spliterator(), false).onClose(this::close);
  }

  /** Ends the iteration after the messages that have already arrived. */
  @Override
  public void close() {
    hasEnded = true;
    loop.execute(responses::close);
  }

  private void fetch() {
    var next = new CompletableFuture<Optional<ReadResponse>>();
    loop.start(next, () -> responses.fetch(next));
    EventLoop.await(next).ifPresentOrElse(response -> messages.addAll(response.getMessagesList()), this::close);
  }
}
