package dev.weir.client;

import dev.weir.client.Attachment.Partition;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import weir.v1.Weir.NackIdsRequest;
import weir.v1.Weir.ReceiveResponse;
import weir.v1.Weir.ReceivedMessage;

/** The messages of a consumer, between the event loop and the threads of the handler. It makes no calls. */
final class Dispatcher {
  /** What the broker does not know yet. Each key of the failures is a request without its ids. */
  record Report(List<Lease> starts, List<Lease> acks, Map<NackIdsRequest, List<Lease>> failures) {}

  private record Place(long topicId, int partition, long offset) {
    static Place of(ReceivedMessage message) {
      return new Place(message.getTopicId(), message.getPartition(), message.getOffset());
    }
  }

  final String subscription;
  private final Runnable wake;
  private final KeyedQueue waiting = new KeyedQueue();
  /** The messages that have their key: those that a worker has taken, and the kept ones. */
  private final Set<Lease> active = new LinkedHashSet<>();
  private List<Lease> starts = new ArrayList<>();
  private List<Lease> acks = new ArrayList<>();
  private Map<NackIdsRequest, List<Lease>> failures = new LinkedHashMap<>();
  private boolean hasNews;
  private long arrivals;
  private int idleWorkers;
  private boolean isStopping;
  private boolean hasEnded;
  private WeirException error;

  /** Calls {@code wake} once there is something to report, or a reason to stop. */
  Dispatcher(String subscription, Runnable wake) {
    this.subscription = subscription;
    this.wake = wake;
  }

  synchronized void add(ReceiveResponse response, Attachment attachment, long arrivalNanos) {
    // Without terms, waiting messages cannot be extended, and another copy of them arrives after each deadline.
    if (!response.hasTerms()) {
      Set<Place> places = response.getMessagesList().stream().map(Place::of).collect(Collectors.toSet());
      waiting.removeIf(lease -> places.contains(Place.of(lease.received)));
    }

    for (ReceivedMessage received : response.getMessagesList()) {
      waiting.add(new Lease(received, response, attachment, arrivals++, arrivalNanos));
    }
    wakeWorker();
  }

  /** Runs the handler in this thread, until the consumer has ended. */
  void work(Handler handler) {
    for (Lease lease = take(); lease != null; lease = take()) {
      for (var obstacle = tryStart(lease); obstacle != null; obstacle = tryStart(lease)) {
        obstacle.join();
      }
      if (!lease.hasStarted) {
        continue;
      }

      var delivery = new Delivery(lease, this);
      try {
        handler.handle(delivery);
        RuntimeException commitError = delivery.commitError();
        if (commitError != null && isSettledByReturn(lease)) {
          delivery.nack(commitError); // an acknowledgement would lose the results of the message
        }
      } catch (Throwable failure) {
        delivery.nack(failure);
      }
      Thread.interrupted(); // an interruption must not fail the next message
      onReturned(lease);
    }
  }

  private synchronized Lease take() {
    while (!hasEnded) {
      Lease lease = isStopping ? null : waiting.poll();
      if (lease != null) {
        active.add(lease);
        wakeWorker();
        return lease;
      }

      idleWorkers++;
      try {
        wait();
      } catch (InterruptedException ignored) {
        // It was meant for a handler that has returned.
      }
      idleWorkers--;
    }
    return null;
  }

  /** Starts or drops a message and returns null, or returns what the worker must wait for. */
  private synchronized CompletableFuture<Void> tryStart(Lease lease) {
    // A confirmed start counts as an attempt, so its handler runs even if the consumer is stopping.
    boolean isConfirmed = lease.confirmation != null;
    if (!lease.isHeld() || isStopping && !isConfirmed) {
      release(lease);
      return null;
    }

    long now = System.nanoTime();
    if (!isConfirmed) {
      CompletableFuture<Void> pause = lease.attachment.pauseOf(lease);
      if (pause != null) {
        return pause;
      }

      starts.add(lease);
      announceNews();
      if (lease.needsConfirmation(now)) {
        lease.doubt = lease.attachment.doubtOf(lease);
        lease.confirmation = new CompletableFuture<>();
        return lease.confirmation;
      }
    }

    lease.hasStarted = true;
    lease.startedNanos = now;
    lease.isInHandler = true;
    return null;
  }

  synchronized void onStartAnswered(Lease lease) {
    if (lease.isHeld() && lease.attachment.endDoubt(lease)) {
      select(other -> other.number < lease.number && Attachment.shareLane(other, lease))
          .forEach(earlier -> earlier.staysInDoubt = true);
    }
    if (lease.confirmation != null) {
      lease.confirmation.complete(null);
    }
  }

  private synchronized boolean isSettledByReturn(Lease lease) {
    return !lease.isKept && !lease.isSettled;
  }

  private synchronized void onReturned(Lease lease) {
    if (!lease.isKept) {
      ack(lease);
    }

    lease.isInHandler = false;
    if (lease.isSettled || lease.isOverdue) {
      release(lease);
    }
  }

  synchronized void keep(Lease lease) {
    lease.isKept = true;
  }

  synchronized void ack(Lease lease) {
    if (markSettled(lease)) {
      acks.add(lease);
      announceNews();
    }
  }

  /** Pauses the partition of a message that has a lane. The Reporter resumes it. */
  synchronized void nack(Lease lease, NackIdsRequest.Builder request) {
    if (!markSettled(lease)) {
      return;
    }

    if (Attachment.hasLane(lease)) {
      lease.attachment.doubt(lease);
      lease.attachment.pause(Partition.of(lease));
    }
    failures.computeIfAbsent(request.setSubscription(subscription).build(), absent -> new ArrayList<>()).add(lease);
    announceNews();
  }

  /** Returns false if the message was settled before, or if the consumer has ended. */
  synchronized boolean markSettled(Lease lease) {
    if (lease.isSettled || hasEnded) {
      return false;
    }

    lease.isSettled = true;
    if (!lease.isInHandler) {
      release(lease);
      wakeWorker();
    }
    return true;
  }

  private void release(Lease lease) {
    if (active.remove(lease)) {
      waiting.release(lease);
    }
  }

  private void wakeWorker() {
    if (idleWorkers > 0 && waiting.hasCandidates()) {
      notify();
    }
  }

  private void announceNews() {
    if (!hasNews) {
      hasNews = true;
      wake.run();
    }
  }

  /** Returns what has happened since the previous report, or null. */
  synchronized Report takeReport() {
    if (!hasNews) {
      return null;
    }

    starts.removeIf(lease -> lease.isSettled);
    var report = new Report(starts, acks, failures);

    starts = new ArrayList<>();
    acks = new ArrayList<>();
    failures = new LinkedHashMap<>();
    hasNews = false;
    return report;
  }

  synchronized List<Lease> select(Predicate<Lease> condition) {
    return Stream.concat(active.stream(), waiting.stream()).filter(condition).toList();
  }

  synchronized long countActive(Predicate<Lease> condition) {
    return active.stream().filter(condition).count();
  }

  synchronized void dropStale() {
    waiting.removeIf(lease -> !lease.isHeld());
    wakeWorker();
  }

  synchronized void detach(Attachment attachment) {
    if (!attachment.hasEnded) {
      attachment.hasEnded = true;
      dropStale();
    }
  }

  /** Returns the messages that have just exceeded their time. A kept one loses its key, as it may be forgotten. */
  synchronized List<Lease> takeOverdue(Duration leaseMax) {
    long now = System.nanoTime();
    List<Lease> overdue = active.stream()
        .filter(lease -> lease.hasStarted && !lease.isOverdue && now - lease.startedNanos > leaseMax.toNanos())
        .toList();

    for (Lease lease : overdue) {
      lease.isOverdue = true;
      detach(lease.attachment);
      if (!lease.isInHandler) {
        release(lease);
        wakeWorker();
      }
    }
    return overdue;
  }

  synchronized boolean isEmpty() {
    return active.isEmpty() && !waiting.hasCandidates();
  }

  /** Starts no further handler. The cause is null for a clean end. */
  synchronized void stop(WeirException cause) {
    isStopping = true;
    if (error == null) {
      error = cause;
    }
    wake.run();
  }

  synchronized boolean isStopping() {
    return isStopping;
  }

  synchronized WeirException error() {
    return error;
  }

  /** Ends the workers and returns true, unless something remains to be reported. */
  synchronized boolean tryEnd() {
    hasEnded = !hasNews;
    notifyAll();
    return hasEnded;
  }
}
