package dev.weir.client;

import io.grpc.Status;

/** The error of a transaction's commit. */
public final class CommitException extends WeirException {
  private static final long serialVersionUID = 1;

  /** What is known about the transaction. */
  public enum Outcome {
    /** Nothing of the transaction takes effect. */
    ABORTED("the transaction is not committed: "),
    /** The transaction takes effect completely or not at all. */
    UNKNOWN("the outcome of the transaction is unknown: "),
    /** The producer has lost its transactional id. If that happened during the commit, it may have succeeded. */
    FENCED("the producer is fenced: ");

    private final String prefix;

    Outcome(String prefix) {
      this.prefix = prefix;
    }
  }

  private final Outcome outcome;

  CommitException(WeirException cause, boolean wasRepeated) {
    super(outcomeOf(cause, wasRepeated).prefix, cause);
    outcome = outcomeOf(cause, wasRepeated);
  }

  /** Returns what is known about the transaction. */
  public Outcome outcome() {
    return outcome;
  }

  private static Outcome outcomeOf(WeirException error, boolean wasRepeated) {
    boolean isBrokerFault = error.code() == Status.Code.INTERNAL || error.code() == Status.Code.DATA_LOSS;
    return switch (error.reason()) {
      case "FENCED", "TXN_ID_EXPIRED" -> Outcome.FENCED;
      case "RESERVED", "NOT_LEASED", "ALREADY_ACKNOWLEDGED" -> Outcome.ABORTED;
      // Any other refusal, such as that of a grant, says nothing about an earlier attempt.
      default -> wasRepeated || error.isTransient() || isBrokerFault ? Outcome.UNKNOWN : Outcome.ABORTED;
    };
  }
}
