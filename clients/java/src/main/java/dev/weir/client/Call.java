package dev.weir.client;

import io.grpc.CallOptions;
import io.grpc.ClientCall;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.time.Duration;
import java.util.concurrent.Future;
import java.util.function.Consumer;

/** One attempt of a call or a stream, which ends if its broker is silent. Only the event loop uses it. */
final class Call<Q, R> extends ClientCall.Listener<R> {
  static final Duration SILENCE_MAX = Duration.ofSeconds(3);
  /** Silence is counted in ticks, so that a pause of this process does not look like a frozen broker. */
  private static final Duration TICK = Duration.ofMillis(500);
  private static final Duration PAUSE_MIN = TICK.multipliedBy(3);

  final Connection connection;
  private final ClientCall<Q, R> call;
  private final Session session;
  private final Consumer<R> onResponse;
  private final Consumer<WeirException> onEnd;
  private final Future<?> ticker;
  private Duration silenceMax = SILENCE_MAX;
  private Duration silence = Duration.ZERO;
  private long lastTickNanos = System.nanoTime();
  private long previousTickNanos = lastTickNanos;
  private boolean limitsOnlyHeaders;
  private boolean hasEnded;

  /** Starts a call. Its end is reported with null if it has succeeded. */
  Call(Brokers brokers, MethodDescriptor<Q, R> method, Consumer<R> onResponse, Consumer<WeirException> onEnd) {
    this(brokers, brokers.acquire(), method, onResponse, onEnd);
  }

  /** Starts a call on a retained connection, and releases that at the end. */
  Call(Brokers brokers, Connection connection, MethodDescriptor<Q, R> method, Consumer<R> onResponse,
      Consumer<WeirException> onEnd) {
    this.connection = connection;
    this.onResponse = onResponse;
    this.onEnd = onEnd;

    String secret = brokers.settings.secret();
    session = new Session(brokers, connection, secret);
    ticker = brokers.loop.every(TICK, this::tick);
    call = connection.newCall(method, CallOptions.DEFAULT.withExecutor(brokers.loop), secret);
    call.start(this, new Metadata());
    requestResponse();
  }

  void send(Q request) {
    call.sendMessage(request);
  }

  void sendLast(Q request) {
    call.sendMessage(request);
    call.halfClose();
  }

  /** Asks for a further response. The first one needs no such call. */
  void requestResponse() {
    call.request(1);
  }

  /** Sets the longest time without a response; null means no limit. */
  void limitSilence(Duration limit) {
    silenceMax = limit;
    silence = Duration.ZERO;
  }

  /** Removes that limit once the broker has accepted the call. */
  void limitOnlyHeaders() {
    limitsOnlyHeaders = true;
  }

  /** Dates the current response, which may have waited in the socket during a recent pause of this process. */
  long earliestArrivalNanos() {
    long now = System.nanoTime();
    return now - previousTickNanos > PAUSE_MIN.toNanos() ? previousTickNanos : now;
  }

  /** Ends the call without reporting its end. */
  void cancel() {
    if (!hasEnded) {
      call.cancel("the client has ended the call", null);
      cleanUp();
    }
  }

  @Override
  public void onHeaders(Metadata headers) {
    session.begin(headers);
    limitSilence(limitsOnlyHeaders ? null : silenceMax);
  }

  @Override
  public void onMessage(R response) {
    silence = Duration.ZERO;
    if (!hasEnded) {
      onResponse.accept(response);
    }
  }

  @Override
  public void onClose(Status status, Metadata trailers) {
    if (hasEnded) {
      return;
    }

    cleanUp();
    connection.retireAfter(status.getCode());
    if (status.getCode() == Status.Code.UNAUTHENTICATED && session.mayBeOutdated()) {
      onEnd.accept(WeirException.unavailable("the credential was outdated"));
    } else {
      onEnd.accept(status.isOk() ? null : WeirException.of(status, trailers));
    }
  }

  private void tick() {
    previousTickNanos = lastTickNanos;
    lastTickNanos = System.nanoTime();

    silence = silence.plus(TICK);
    if (silenceMax == null || silence.compareTo(silenceMax) < 0) {
      session.renewIfChanged();
      return;
    }

    cancel();
    connection.retire();
    onEnd.accept(WeirException.unavailable(
        connection.address.text() + " has not responded for " + silenceMax.toSeconds() + " s"));
  }

  private void cleanUp() {
    hasEnded = true;
    ticker.cancel(false);
    connection.release();
  }
}
