package dev.weir.client;

import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/** A call that is repeated unchanged after transient errors, until its timeout. */
final class RepeatedCall<Q, R> {
  private static final int DOUBLINGS_MAX = 5;

  private final Brokers brokers;
  private final MethodDescriptor<Q, R> method;
  private final Q request;
  private final CompletableFuture<R> result = new CompletableFuture<>();
  private final Backoff backoff = new Backoff();
  private Duration extraTime = Duration.ZERO;
  private Call<Q, R> call;
  private R response;
  private WeirException lastError;
  private volatile int attempts;

  RepeatedCall(Brokers brokers, MethodDescriptor<Q, R> method, Q request) {
    this.brokers = brokers;
    this.method = method;
    this.request = request;
  }

  /** Gives each attempt more time before the call moves to another broker. */
  RepeatedCall<Q, R> waitingLonger(Duration time) {
    extraTime = time;
    return this;
  }

  /** Returns the response or a WeirException. Cancelling the future ends the call. */
  CompletableFuture<R> start(Duration timeout) {
    brokers.loop.start(result, () -> {
      Future<?> timer = brokers.loop.after(timeout, () -> result.completeExceptionally(
          WeirException.timeout("the call has not succeeded within " + timeout.toMillis() + " ms", lastError)));
      result.whenCompleteAsync((value, error) -> {
        timer.cancel(false);
        if (call != null) {
          call.cancel();
        }
      }, brokers.loop);

      attempt();
    });
    return result;
  }

  boolean wasRepeated() {
    return attempts > 1;
  }

  private void attempt() {
    if (result.isDone()) {
      return;
    }

    call = new Call<>(brokers, method, received -> response = received, this::onEnd);
    call.limitSilence(Call.SILENCE_MAX.multipliedBy(1L << Math.min(attempts, DOUBLINGS_MAX)).plus(extraTime));
    attempts++;
    call.sendLast(request);
  }

  private void onEnd(WeirException error) {
    if (response != null) {
      result.complete(response);
    } else if (error == null || error.isTransient()) {
      lastError = error;
      brokers.loop.after(backoff.next(), this::attempt);
    } else {
      result.completeExceptionally(error);
    }
  }
}
