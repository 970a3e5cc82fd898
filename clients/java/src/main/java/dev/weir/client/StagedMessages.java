package dev.weir.client;

import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import weir.v1.TransactionsOuterClass.TransactionPublish;
import weir.v1.Weir;

/** The messages of a transaction or of a half message. */
final class StagedMessages {
  private final Map<String, TransactionPublish.Builder> topics = new LinkedHashMap<>();

  void add(String topic, Message message) {
    Weir.Message outgoing = message.outgoing();
    topics.computeIfAbsent(topic, name -> TransactionPublish.newBuilder().setTopic(name)).addMessages(outgoing);
  }

  List<TransactionPublish> build() {
    return topics.values().stream().map(TransactionPublish.Builder::build).toList();
  }
}
