package dev.weir.client;

import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import weir.v1.Weir.SubscriptionMode;

/** Knows which prefetched messages of one stream may be stale. The lock of its Dispatcher guards it. */
final class Attachment {
  private static final int DOUBTS_MAX = 10_000;

  record Partition(Attachment attachment, long topicId, int number) {
    static Partition of(Lease lease) {
      return new Partition(lease.attachment, lease.received.getTopicId(), lease.received.getPartition());
    }
  }

  /** Messages whose leases end together. The key is null if the lane is the whole partition. */
  record Lane(Partition partition, Lease.Key key) {
    static Lane of(Lease lease) {
      return new Lane(Partition.of(lease), lease.terms.getMode() == SubscriptionMode.KEY_SHARED ? lease.key : null);
    }
  }

  /** The newest lease of a lane that has failed or was lost. Each doubt has another serial number. */
  record Doubt(long leaseNumber, long serial) {}

  private static final class Pause {
    private final CompletableFuture<Void> end = new CompletableFuture<>();
    private int causes;
  }

  boolean hasEnded;
  private final Map<Lane, Doubt> doubts = new HashMap<>();
  private final Map<Partition, Pause> pauses = new HashMap<>();
  private long nextSerial;
  private boolean doubtsAll;

  static boolean hasLane(Lease lease) {
    return lease.terms.getMode() != SubscriptionMode.SHARED;
  }

  static boolean shareLane(Lease first, Lease second) {
    return Lane.of(first).equals(Lane.of(second));
  }

  void doubt(Lease lease) {
    if (hasLane(lease) && !doubtsAll) {
      doubts.merge(Lane.of(lease), new Doubt(lease.number, nextSerial++),
          (earlier, later) -> new Doubt(Math.max(earlier.leaseNumber(), later.leaseNumber()), later.serial()));
    }
    if (doubts.size() > DOUBTS_MAX) {
      doubtsAll = true;
      doubts.clear();
    }
  }

  Doubt doubtOf(Lease lease) {
    return doubts.isEmpty() ? null : doubts.get(Lane.of(lease));
  }

  boolean isInDoubt(Lease lease) {
    return doubtsAll || lease.staysInDoubt || doubtOf(lease) != null;
  }

  /** Returns true if a confirmed start ends a doubt. A message that arrived before the failed one proves nothing. */
  boolean endDoubt(Lease confirmed) {
    Doubt doubt = confirmed.doubt;
    return doubt != null && confirmed.number > doubt.leaseNumber() && doubts.remove(Lane.of(confirmed), doubt);
  }

  /** Keeps the messages of a partition from starting, until as many calls of {@link #resume}. */
  void pause(Partition partition) {
    pauses.computeIfAbsent(partition, absent -> new Pause()).causes++;
  }

  void resume(Partition partition) {
    if (--pauses.get(partition).causes == 0) {
      pauses.remove(partition).end.complete(null);
    }
  }

  /** Returns the end of the pause of a message's partition, or null. */
  CompletableFuture<Void> pauseOf(Lease lease) {
    Pause pause = pauses.isEmpty() ? null : pauses.get(Partition.of(lease));
    return pause == null ? null : pause.end;
  }
}
