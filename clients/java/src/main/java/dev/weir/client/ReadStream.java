package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.WARNING;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import weir.v1.LogGrpc;
import weir.v1.Weir.ReadRequest;
import weir.v1.Weir.ReadResponse;

/** Fetches the responses of a read on demand, and resumes it after failures. Only the event loop uses it. */
final class ReadStream {
  private static final Duration SILENCE_MAX = Duration.ofSeconds(5);

  private final Brokers brokers;
  private final ReadRequest.Builder request;
  private final Backoff backoff = new Backoff();
  private Call<ReadRequest, ReadResponse> call;
  private CompletableFuture<Optional<ReadResponse>> next;
  private long askedNanos;
  private boolean isResuming;
  private boolean hasEnded;

  ReadStream(Brokers brokers, ReadRequest request) {
    this.brokers = brokers;
    this.request = request.toBuilder();
  }

  /** Completes the future with the next response, or with none at the end. */
  void fetch(CompletableFuture<Optional<ReadResponse>> response) {
    next = response;
    askedNanos = System.nanoTime();
    if (hasEnded) {
      close();
    } else if (call == null) {
      open();
    } else {
      call.limitSilence(SILENCE_MAX);
      call.requestResponse();
    }
  }

  void close() {
    hasEnded = true;
    disconnect();
    next.complete(Optional.empty());
  }

  private void open() {
    if (call == null && !next.isDone()) {
      isResuming = request.hasPosition();
      call = new Call<>(brokers, LogGrpc.getReadMethod(), this::onResponse, this::onEnd);
      call.limitSilence(SILENCE_MAX);
      call.sendLast(request.build());
    }
  }

  private void onResponse(ReadResponse response) {
    // Even a stream that fails at once has an empty first response, which must not restart the timeout.
    boolean isProgress = !isResuming || response.getMessagesCount() > 0;
    isResuming = false;
    if (!isProgress) {
      call.requestResponse();
      return;
    }

    backoff.reset();
    call.limitSilence(null);
    if (next.complete(Optional.of(response))) {
      request.setPosition(response.getPosition());
    } else {
      disconnect(); // the reader was interrupted, and its next fetch reads this response again
    }
  }

  private void onEnd(WeirException error) {
    call = null;
    boolean isFollowing = request.getFollow() && request.hasPosition();
    if (error == null) {
      close();
    } else if (!error.isTransient() || !isFollowing && System.nanoTime() - askedNanos > brokers.timeout.toNanos()) {
      next.completeExceptionally(error);
    } else {
      LOG.log(WARNING, "resuming the read of " + request.getTopic() + " after " + error.getMessage());
      brokers.loop.after(backoff.next(), this::open);
    }
  }

  private void disconnect() {
    if (call != null) {
      call.cancel();
      call = null;
    }
  }
}
