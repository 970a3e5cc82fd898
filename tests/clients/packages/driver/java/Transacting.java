import dev.weir.client.CommitException;
import dev.weir.client.HalfMessage;
import dev.weir.client.Message;
import dev.weir.client.ProducerGroup;
import dev.weir.client.Transaction;
import dev.weir.client.TransactionalProducer;
import dev.weir.client.WeirClient;
import java.time.Duration;
import java.util.Locale;

/** The scenarios with transactions and half messages. */
final class Transacting {
  private Transacting() {}

  static void transact(WeirClient client, String id) {
    TransactionalProducer producer = client.transactional(id);
    if (Driver.flag("subscribe").isPresent()) {
      Handling.serve(client, Driver.flag("subscribe").get(), delivery -> {
        Handling.announce(delivery);
        try {
          commit(producer.begin().ack(delivery));
        } catch (CommitException error) {
          if (Driver.flag("catch").isEmpty()) {
            throw error;
          }
        }
      });
      return;
    }

    while (Driver.INPUT.hasNext()) {
      try {
        commit(producer.begin());
      } catch (CommitException printed) {
        // The test continues with the same producer.
      }
    }
  }

  private static void commit(Transaction transaction) {
    String topics = Driver.INPUT.next();
    if (topics.equals("forget")) {
      return;
    }

    for (String topic : topics.split(" ")) {
      transaction.publish(topic, Message.of("x"));
    }

    try {
      transaction.waitApplied().commit();
      Driver.say("committed");
    } catch (CommitException error) {
      Driver.say(error.outcome().name().toLowerCase(Locale.ROOT), error.reason());
      throw error;
    }
  }

  static void decide(ProducerGroup group) {
    while (Driver.INPUT.hasNext()) {
      String[] words = Driver.INPUT.next().split(" ");
      String id = words[1];
      switch (words[0]) {
        case "prepare" -> group.prepare(new HalfMessage(id)
            .checkAfter(Duration.ofMillis(1)).checkInterval(Duration.ofSeconds(1)).checksMax(1)
            .publish("orders", Message.of(id)).publish("payments", Message.of(id)));
        case "commit" -> group.commit(id);
        case "rollback" -> group.rollback(id);
        default -> group.answerChecks(question -> {
          Driver.say("asked", question.id(), question.topic(), question.message().text());
          return ProducerGroup.Decision.valueOf(question.id().toUpperCase(Locale.ROOT));
        });
      }
      Driver.say("done");
    }
  }
}
