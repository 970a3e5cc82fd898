package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.WARNING;

import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;

/** The connections of a client. All calls use one connection until it is retired, and then the next address. */
final class Brokers {
  private static final int CLOSE_SECONDS = 5;

  final EventLoop loop = new EventLoop();
  final Settings settings;
  final Duration timeout;
  private final List<Connection> connections = new ArrayList<>();
  private Connection current;
  private int addressIndex;
  private boolean isClosed;

  Brokers(Settings settings, Duration timeout) {
    this.settings = settings;
    this.timeout = timeout;
    current = connect(settings.addresses.get(0));
  }

  /** Returns the connection in use, which the caller must release. */
  synchronized Connection acquire() {
    if (current.isRetired() && !isClosed) {
      addressIndex = (addressIndex + 1) % settings.addresses.size();
      try {
        current = connect(settings.addresses.get(addressIndex));
      } catch (RuntimeException error) {
        // Files may be half replaced. A call on the retired connection fails at worst, and is repeated.
        LOG.log(WARNING, "a connection cannot be set up", error);
      }
    }
    return current.retain();
  }

  synchronized Connection connect(Address address) {
    var connection = new Connection(settings, address);
    connections.removeIf(earlier -> earlier.channel.isTerminated());
    connections.add(connection);
    return connection;
  }

  /** Makes a call that is safe to repeat, and waits for its response. */
  <Q, R> R call(MethodDescriptor<Q, R> method, Q request) {
    return EventLoop.await(new RepeatedCall<>(this, method, request).start(timeout));
  }

  void close() {
    List<Connection> open;
    synchronized (this) {
      isClosed = true;
      open = List.copyOf(connections);
    }

    loop.close();
    open.forEach(connection -> connection.channel.shutdownNow());
    try {
      for (Connection connection : open) {
        connection.channel.awaitTermination(CLOSE_SECONDS, TimeUnit.SECONDS);
      }
    } catch (InterruptedException interrupted) {
      Thread.currentThread().interrupt();
    }
  }
}
