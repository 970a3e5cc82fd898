package dev.weir.client;

import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.stream.Collectors;
import weir.v1.TransactionsOuterClass.CommitRequest;
import weir.v1.TransactionsOuterClass.TransactionAck;

/**
 * Messages and acknowledgements that take effect together. Nothing is sent before the commit, so an abandoned
 * transaction needs no call. It is for one thread at a time.
 */
public final class Transaction {
  private final TransactionalProducer producer;
  private final StagedMessages messages = new StagedMessages();
  private final List<Delivery> deliveries = new ArrayList<>();
  private boolean waitsApplied;
  private boolean hasEnded;

  Transaction(TransactionalProducer producer) {
    this.producer = producer;
  }

  /** Adds a message. One without a key accompanies the first message of its topic. */
  public Transaction publish(String topic, Message message) {
    requireOpen();
    messages.add(topic, message);
    return this;
  }

  /** Adds the acknowledgement of a message, which must stay unsettled until the commit. */
  public Transaction ack(Delivery delivery) {
    requireOpen();
    deliveries.add(Objects.requireNonNull(delivery, "delivery"));
    delivery.onUncommitted(new IllegalStateException("the handler has returned before its transaction was committed"));
    return this;
  }

  /** Makes the commit return only once readers can see the messages, and not when the decision is stored. */
  public Transaction waitApplied() {
    waitsApplied = true;
    return this;
  }

  /**
   * Publishes and acknowledges, all or nothing. An attempt without an answer is repeated, and takes effect once.
   *
   * @throws CommitException with what is known about the outcome
   */
  public void commit() {
    requireOpen();
    hasEnded = true;

    var request = CommitRequest.newBuilder().addAllPublishes(messages.build()).setWaitApplied(waitsApplied);
    deliveries.stream().collect(Collectors.groupingBy(Delivery::subscription)).forEach((subscription, group) ->
        request.addAcks(TransactionAck.newBuilder()
            .setSubscription(subscription).addAllAckIds(group.stream().map(Delivery::ackId).toList())));

    try {
      producer.commit(request);
    } catch (RuntimeException error) {
      deliveries.forEach(delivery -> delivery.onUncommitted(error));
      throw error;
    }
    deliveries.forEach(Delivery::onCommitted);
  }

  private void requireOpen() {
    if (hasEnded) {
      throw new IllegalStateException("the transaction has ended; begin another one");
    }
  }
}
