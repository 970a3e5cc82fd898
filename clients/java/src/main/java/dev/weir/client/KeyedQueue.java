package dev.weir.client;

import java.util.ArrayDeque;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.PriorityQueue;
import java.util.Queue;
import java.util.function.Predicate;
import java.util.stream.Stream;

/** Hands out waiting messages in their order of arrival, but only one of each key until that is released. */
final class KeyedQueue {
  private final Queue<Lease> arrived = new ArrayDeque<>();
  /** The keys in use, each with the messages that wait for it. */
  private final Map<Lease.Key, Queue<Lease>> blocked = new HashMap<>();
  /** Messages that have taken over their key. They are older than all in {@link #arrived}. */
  private final Queue<Lease> unblocked = new PriorityQueue<>(Comparator.comparingLong(lease -> lease.number));

  void add(Lease lease) {
    arrived.add(lease);
  }

  boolean hasCandidates() {
    return !arrived.isEmpty() || !unblocked.isEmpty();
  }

  /** Returns the oldest message whose key is free, or null. */
  Lease poll() {
    if (!unblocked.isEmpty()) {
      return unblocked.remove();
    }

    for (Lease lease = arrived.poll(); lease != null; lease = arrived.poll()) {
      if (lease.key == null || blocked.putIfAbsent(lease.key, new ArrayDeque<>(0)) == null) {
        return lease;
      }
      blocked.get(lease.key).add(lease);
    }
    return null;
  }

  void release(Lease lease) {
    if (lease.key == null) {
      return;
    }

    Lease next = blocked.get(lease.key).poll();
    if (next == null) {
      blocked.remove(lease.key);
    } else {
      unblocked.add(next);
    }
  }

  Stream<Lease> stream() {
    return Stream.concat(Stream.of(unblocked, arrived), blocked.values().stream()).flatMap(Queue::stream);
  }

  void removeIf(Predicate<Lease> condition) {
    arrived.removeIf(condition);
    blocked.values().forEach(queue -> queue.removeIf(condition));

    List<Lease> keyOwners = unblocked.stream().filter(condition).toList();
    unblocked.removeIf(condition);
    keyOwners.forEach(this::release);
  }
}
