package dev.weir.client;

import weir.v1.TransactionsGrpc;
import weir.v1.TransactionsOuterClass.CommitRequest;
import weir.v1.TransactionsOuterClass.InitTransactionsRequest;

/** Commits one transaction after the other. Threads may share it; use several ids to commit in parallel. */
public final class TransactionalProducer {
  private final Brokers brokers;
  private final String id;
  private final long epoch;
  /** The number of the last commit, whatever its outcome. */
  private long sequence;

  TransactionalProducer(Brokers brokers, String id) {
    this.brokers = brokers;
    this.id = id;

    var request = InitTransactionsRequest.newBuilder().setTransactionalId(id).build();
    var call = new RepeatedCall<>(brokers, TransactionsGrpc.getInitTransactionsMethod(), request);
    // An abandoned attempt at a slow broker could fence this producer later.
    epoch = EventLoop.await(call.waitingLonger(brokers.timeout).start(brokers.timeout)).getEpoch();
  }

  /** Begins a transaction. It calls no broker. */
  public Transaction begin() {
    return new Transaction(this);
  }

  synchronized void commit(CommitRequest.Builder request) {
    request.setTransactionalId(id).setEpoch(epoch).setSequence(++sequence);
    var call = new RepeatedCall<>(brokers, TransactionsGrpc.getCommitMethod(), request.build());
    try {
      EventLoop.await(call.start(brokers.timeout));
    } catch (WeirException error) {
      throw new CommitException(error, call.wasRepeated());
    }
  }
}
