package dev.weir.client;

import static dev.weir.client.EventLoop.LOG;
import static java.lang.System.Logger.Level.WARNING;

import java.time.Duration;
import java.util.List;
import java.util.function.Function;
import weir.v1.TransactionsGrpc;
import weir.v1.TransactionsOuterClass;
import weir.v1.TransactionsOuterClass.CheckQuestion;
import weir.v1.TransactionsOuterClass.CheckRequest;
import weir.v1.TransactionsOuterClass.DecideRequest;

/** A member of a producer group, which can decide any half message of that group. Threads may share it. */
public final class ProducerGroup {
  private static final Duration POLL_TIME = Duration.ofSeconds(10);

  /** Asks for the outcome of a half message. It has the first message, and the number of earlier checks. */
  public record Question(String id, int checks, String topic, Message message) {}

  /** The answer to a question. After {@code UNKNOWN}, the group is asked again later. */
  public enum Decision { COMMIT, ROLLBACK, UNKNOWN }

  private final Brokers brokers;
  private final String name;

  ProducerGroup(Brokers brokers, String name) {
    this.brokers = brokers;
    this.name = name;
  }

  /** Stores a half message, unless the group has one with its id that is undecided or remembered. */
  public void prepare(HalfMessage half) {
    brokers.call(TransactionsGrpc.getPrepareMethod(), half.requestFor(name));
  }

  /** Publishes a half message. It fails with the reason {@code DECIDED} if that was rolled back. */
  public void commit(String id) {
    decide(id, Decision.COMMIT);
  }

  /** Discards a half message. It fails with the reason {@code DECIDED} if that was committed. */
  public void rollback(String id) {
    decide(id, Decision.ROLLBACK);
  }

  /**
   * Answers checks in this thread, until it is interrupted or the client is closed. If the function throws, the
   * exception is logged and the question is asked again.
   */
  public void answerChecks(Function<Question, Decision> answer) {
    while (!isStopped()) {
      for (CheckQuestion due : poll()) {
        var question = new Question(due.getId(), due.getChecks(), due.getTopic(), new Message(due.getMessage()));
        try {
          decide(question.id(), answer.apply(question));
        } catch (RuntimeException error) {
          if (isStopped()) {
            return;
          }
          LOG.log(WARNING, "answering the check of " + question.id() + " in " + name + " has failed", error);
        }
      }
    }
  }

  private List<CheckQuestion> poll() {
    var request = CheckRequest.newBuilder().setGroup(name).setWaitMs((int) POLL_TIME.toMillis()).build();
    var call = new RepeatedCall<>(brokers, TransactionsGrpc.getCheckMethod(), request).waitingLonger(POLL_TIME);
    try {
      return EventLoop.await(call.start(brokers.timeout.plus(POLL_TIME))).getQuestionsList();
    } catch (WeirException error) {
      if (!error.isTransient()) {
        throw error;
      }
      if (!isStopped()) {
        LOG.log(WARNING, "no broker hands out the checks of " + name + ": " + error.getMessage());
      }
      return List.of();
    }
  }

  private boolean isStopped() {
    return Thread.currentThread().isInterrupted() || brokers.loop.isClosed();
  }

  private void decide(String id, Decision decision) {
    var request = DecideRequest.newBuilder().setGroup(name).setId(id).setDecision(switch (decision) {
      case COMMIT -> TransactionsOuterClass.Decision.DECISION_COMMIT;
      case ROLLBACK -> TransactionsOuterClass.Decision.DECISION_ROLLBACK;
      case UNKNOWN -> TransactionsOuterClass.Decision.DECISION_UNKNOWN;
    });
    brokers.call(TransactionsGrpc.getDecideMethod(), request.build());
  }
}
