package dev.weir.client;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import weir.v1.Weir;

/** A message in a publisher, and its future. */
final class PendingPublish extends CompletableFuture<Position> {
  final int bytes;
  /** Null after the answer, since the application may keep the future. */
  Weir.Message message;
  long acceptedNanos;
  /** A Position or a WeirException. */
  private volatile Object outcome;
  private volatile boolean isAwaitedByCallback;

  PendingPublish(Weir.Message message) {
    this.message = message;
    bytes = message.getSerializedSize();
  }

  /** Stores the outcome for {@link #announce}. */
  void answer(Object positionOrError, EventLoop loop) {
    message = null;
    outcome = positionOrError;
    if (isAwaitedByCallback) {
      loop.callBack(() -> Completer.asCallback(this::announce));
    }
  }

  /** Completes the future if it has an outcome, and thereby runs its callbacks. */
  void announce() {
    if (isDone()) {
      return;
    }

    if (outcome instanceof Position position) {
      complete(position);
    } else if (outcome instanceof WeirException error) {
      completeExceptionally(error);
    }
  }

  @Override
  public Position join() {
    overtakeCallback();
    return super.join();
  }

  @Override
  public Position get() throws InterruptedException, ExecutionException {
    overtakeCallback();
    return super.get();
  }

  @Override
  public Position get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
    overtakeCallback();
    return super.get(timeout, unit);
  }

  /** A callback that waits for this future occupies the thread that would complete it. */
  private void overtakeCallback() {
    if (Completer.isInCallback()) {
      isAwaitedByCallback = true;
      announce();
    }
  }
}
