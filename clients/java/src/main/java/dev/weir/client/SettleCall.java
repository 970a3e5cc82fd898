package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.WARNING;

import io.grpc.MethodDescriptor;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import weir.v1.Weir;
import weir.v1.Weir.SettleIdsResponse;

/** A call with ack ids, which repeats the ids that fail with a transient error. Only the event loop uses it. */
final class SettleCall<Q> {
  static final int IDS_MAX = 1_000;
  private static final Duration TIMEOUT = Duration.ofSeconds(10);

  private final Brokers brokers;
  private final MethodDescriptor<Q, SettleIdsResponse> method;
  private final Function<List<String>, Q> request;
  private final long startedNanos = System.nanoTime();
  private final Backoff backoff = new Backoff();
  private final List<Lease> refused = new ArrayList<>();
  private final CompletableFuture<List<Lease>> result = new CompletableFuture<>();

  SettleCall(Brokers brokers, MethodDescriptor<Q, SettleIdsResponse> method, Function<List<String>, Q> request) {
    this.brokers = brokers;
    this.method = method;
    this.request = request;
  }

  /** Returns the leases that have ended, or a WeirException. */
  CompletableFuture<List<Lease>> send(List<Lease> leases) {
    List<String> ids = leases.stream().map(lease -> lease.received.getAckId()).toList();
    new RepeatedCall<>(brokers, method, request.apply(ids)).start(remainingTime()).whenComplete((response, error) -> {
      if (error == null) {
        onResponse(leases, response);
      } else {
        result.completeExceptionally(error);
      }
    });
    return result;
  }

  private void onResponse(List<Lease> leases, SettleIdsResponse response) {
    var repeated = new ArrayList<Lease>();
    var errors = new HashMap<Weir.Error, WeirException>();
    for (var failure : response.getFailuresList()) {
      boolean isTransient = !failure.getError().getReason().equals("ACK_ID_EXPIRED")
          && errors.computeIfAbsent(failure.getError(), WeirException::of).isTransient();
      (isTransient ? repeated : refused).add(leases.get(failure.getIndex()));
    }

    // Such an error concerns one topic of the subscription, for example a deleted one.
    errors.values().stream().filter(error -> !error.isTransient()).findAny()
        .ifPresent(error -> LOG.log(WARNING, "the broker refuses ack ids: " + error.getMessage()));

    Duration pause = backoff.next();
    if (repeated.isEmpty()) {
      result.complete(refused);
    } else if (pause.compareTo(remainingTime()) < 0) {
      brokers.loop.after(pause, () -> send(repeated));
    } else {
      WeirException last = errors.values().iterator().next();
      result.completeExceptionally(WeirException.timeout("the leader has not accepted the ack ids", last));
    }
  }

  private Duration remainingTime() {
    return TIMEOUT.minusNanos(System.nanoTime() - startedNanos);
  }
}
