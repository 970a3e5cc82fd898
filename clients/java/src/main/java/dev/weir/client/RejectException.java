package dev.weir.client;

import java.util.Objects;

/** A handler throws this to make its message a dead letter, without further attempts. */
public class RejectException extends RuntimeException {
  private static final long serialVersionUID = 1;

  /** The first 255 bytes of the reason become the header {@code weir-dead-detail}. */
  public RejectException(String reason) {
    super(Objects.requireNonNull(reason, "reason"));
  }
}
