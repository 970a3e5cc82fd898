package dev.weir.client;

import java.util.LinkedHashSet;
import java.util.List;
import java.util.Set;

/** The publishers or subscriptions that a client must close. */
final class OpenResources<T> {
  private final Set<T> open = new LinkedHashSet<>();
  private boolean isSealed;

  synchronized T add(T resource) {
    if (isSealed) {
      throw new IllegalStateException("the client is closed");
    }
    open.add(resource);
    return resource;
  }

  synchronized void remove(T resource) {
    open.remove(resource);
  }

  synchronized List<T> list() {
    return List.copyOf(open);
  }

  /** Refuses further resources, and returns the open ones. */
  synchronized List<T> seal() {
    isSealed = true;
    return list();
  }
}
