package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.WARNING;

import dev.weir.client.Attachment.Lane;
import dev.weir.client.Attachment.Partition;
import io.grpc.MethodDescriptor;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import weir.v1.SubscriberGrpc;
import weir.v1.Weir.AcknowledgeIdsRequest;
import weir.v1.Weir.ExtendIdsRequest;
import weir.v1.Weir.NackIdsRequest;
import weir.v1.Weir.SettleIdsResponse;

/**
 * Reports the starts and settlements of a consumer in batches, and extends its leases. Only the event loop uses it.
 * Its futures never fail: a failed call ends the stream of its messages instead.
 */
final class Reporter {
  /** While this many reports are unanswered, the next one grows. */
  private static final int REPORTS_MAX = 4;

  private final Brokers brokers;
  private final Dispatcher dispatcher;
  private final BiConsumer<Attachment, WeirException> endStream;
  private final Runnable onAnswered;
  private CompletableFuture<Void> allAcks = CompletableFuture.completedFuture(null);
  private int unansweredReports;

  Reporter(Brokers brokers, Dispatcher dispatcher, BiConsumer<Attachment, WeirException> endStream,
      Runnable onAnswered) {
    this.brokers = brokers;
    this.dispatcher = dispatcher;
    this.endStream = endStream;
    this.onAnswered = onAnswered;
  }

  boolean isIdle() {
    return unansweredReports == 0;
  }

  void report() {
    Dispatcher.Report report = unansweredReports < REPORTS_MAX ? dispatcher.takeReport() : null;
    if (report == null) {
      return;
    }

    CompletableFuture<Void> starts = reportStarts(report.starts());
    CompletableFuture<Void> acks = acknowledge(report.acks());
    // A failure ends further leases of its lane, so it waits for all earlier acknowledgements.
    allAcks = CompletableFuture.allOf(allAcks, acks);
    CompletableFuture<Void> settlements =
        report.failures().isEmpty() ? acks : allAcks.thenCompose(done -> reportFailures(report.failures()));

    unansweredReports++;
    CompletableFuture.allOf(starts, settlements).thenRunAsync(() -> {
      unansweredReports--;
      onAnswered.run();
    }, brokers.loop);
  }

  void extendDue() {
    synchronized (dispatcher) {
      long now = System.nanoTime();
      var due = dispatcher.select(lease -> lease.needsExtension(now)).stream()
          .collect(Collectors.partitioningBy(lease -> !lease.hasStarted));
      due.forEach((isUnstarted, leases) -> extend(leases, isUnstarted, this::checkPartitionsOf));
    }
  }

  private CompletableFuture<Void> reportStarts(List<Lease> leases) {
    return extend(leases, false, this::checkPartitionsOf).thenRun(() -> leases.forEach(dispatcher::onStartAnswered));
  }

  private CompletableFuture<Void> acknowledge(List<Lease> leases) {
    Function<List<String>, AcknowledgeIdsRequest> request = ids -> AcknowledgeIdsRequest.newBuilder()
        .setSubscription(dispatcher.subscription).addAllAckIds(ids).build();

    return send(SubscriberGrpc.getAcknowledgeIdsMethod(), request, leases, expired -> {
      LOG.log(WARNING, expired.size() + " of the leases of " + dispatcher.subscription
          + " ended before their acknowledgement; the messages may be redelivered");
      onLost(expired);
      checkPartitionsOf(expired);
    });
  }

  private CompletableFuture<Void> reportFailures(Map<NackIdsRequest, List<Lease>> failures) {
    List<Lease> inLanes = failures.values().stream().flatMap(List::stream).filter(Attachment::hasLane).toList();
    var expired = new ArrayList<Lease>();
    var calls = failures.entrySet().stream().map(group -> send(SubscriberGrpc.getNackIdsMethod(),
        ids -> group.getKey().toBuilder().addAllAckIds(ids).build(), group.getValue(), expired::addAll));

    return all(calls).thenRun(() -> {
      synchronized (dispatcher) {
        checkPartitionsOf(expired);
        check(inLanes, Lane::of);
        inLanes.forEach(lease -> lease.attachment.resume(Partition.of(lease)));
      }
    });
  }

  private void checkPartitionsOf(List<Lease> leases) {
    check(leases, Partition::of);
  }

  /** Pauses the partitions of these messages, until an extension has revealed the stale copies in their scopes. */
  private <S> void check(List<Lease> leases, Function<Lease, S> scope) {
    if (leases.isEmpty()) {
      return;
    }

    Set<Partition> partitions = leases.stream().map(Partition::of).collect(Collectors.toSet());
    partitions.forEach(partition -> partition.attachment().pause(partition));

    Set<S> scopes = leases.stream().map(scope).collect(Collectors.toSet());
    List<Lease> waiting = dispatcher.select(lease -> lease.hasTerms && lease.isHeld() && !lease.hasStarted
        && lease.confirmation == null && scopes.contains(scope.apply(lease)));

    extend(waiting, true, lost -> {}).thenRun(() -> {
      synchronized (dispatcher) {
        partitions.forEach(partition -> partition.attachment().resume(partition));
      }
    });
  }

  private CompletableFuture<Void> extend(List<Lease> leases, boolean isUnstarted, Consumer<List<Lease>> afterLoss) {
    long sentNanos = System.nanoTime();
    long millis = leases.stream().mapToLong(Lease::extensionMillis).max().orElse(0);
    Function<List<String>, ExtendIdsRequest> request = ids -> ExtendIdsRequest.newBuilder()
        .setSubscription(dispatcher.subscription).addAllAckIds(ids).setDeadlineMs(millis).setUnstarted(isUnstarted)
        .build();
    leases.forEach(lease -> lease.isExtending = true);

    return send(SubscriberGrpc.getExtendIdsMethod(), request, leases, expired -> {
      // The settlement of a message may have overtaken its extension.
      List<Lease> lost = expired.stream().filter(Lease::isHeld).toList();
      onLost(lost);
      afterLoss.accept(lost);
    }).thenRun(() -> {
      synchronized (dispatcher) {
        leases.forEach(lease -> lease.onExtended(sentNanos));
      }
    });
  }

  private void onLost(List<Lease> leases) {
    for (Lease lease : leases) {
      lease.isLost = true;
      lease.attachment.doubt(lease);
    }
  }

  /** Makes as many calls as the ids need. {@code onExpired} runs under the lock of the dispatcher. */
  private <Q> CompletableFuture<Void> send(MethodDescriptor<Q, SettleIdsResponse> method,
      Function<List<String>, Q> request, List<Lease> leases, Consumer<List<Lease>> onExpired) {
    var parts = Stream.iterate(0, start -> start < leases.size(), start -> start + SettleCall.IDS_MAX)
        .map(start -> leases.subList(start, Math.min(start + SettleCall.IDS_MAX, leases.size())));

    return all(parts.map(part -> new SettleCall<>(brokers, method, request).send(part).handle((expired, error) -> {
      if (error != null) {
        onFailed(method.getBareMethodName(), part, (WeirException) error);
      } else if (!expired.isEmpty()) {
        synchronized (dispatcher) {
          onExpired.accept(expired);
        }
      }
      return null;
    })));
  }

  private void onFailed(String method, List<Lease> leases, WeirException error) {
    if (!brokers.loop.isClosed()) {
      LOG.log(WARNING, method + " has failed, so " + dispatcher.subscription + " may redeliver: " + error.getMessage());
      leases.stream().map(lease -> lease.attachment).distinct().forEach(stream -> endStream.accept(stream, error));
    }
  }

  private static CompletableFuture<Void> all(Stream<? extends CompletableFuture<?>> futures) {
    return CompletableFuture.allOf(futures.toArray(CompletableFuture<?>[]::new));
  }
}
