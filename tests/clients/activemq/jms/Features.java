import jakarta.jms.*;
import java.util.*;
import org.apache.qpid.jms.JmsConnectionFactory;

/** The features of JMS 2.0 that Joram's tests lack. The argument names the method that runs. */
public class Features {
  static final String URL = "amqp://127.0.0.1:" + System.getenv("AMQP_PORT");
  static final long PATIENCE = 60_000;
  static final String NAME = "t" + UUID.randomUUID();

  public static void main(String[] names) throws Exception {
    for (var name : names) {
      Features.class.getDeclaredMethod(name).invoke(null);
    }
    System.exit(0);
  }

  static JMSContext connect(String options, int mode) {
    return new JmsConnectionFactory(URL + options).createContext(mode);
  }

  static JMSContext connect(String options) {
    return connect(options, JMSContext.AUTO_ACKNOWLEDGE);
  }

  static void same(Object wanted, Object found) {
    if (!Objects.equals(wanted, found)) throw new AssertionError(found + " instead of " + wanted);
  }

  static void fails(Class<?> wanted, Runnable action) {
    try {
      action.run();
    } catch (RuntimeException error) {
      if (wanted.isInstance(error)) return;
      throw error;
    }
    throw new AssertionError("no " + wanted.getSimpleName());
  }

  static void send(JMSContext context, Destination to, String... bodies) {
    for (var body : bodies) context.createProducer().setProperty("body", body).send(to, body);
  }

  static void expect(JMSConsumer consumer, String... bodies) {
    for (var body : bodies) same(body, consumer.receiveBody(String.class, PATIENCE));
  }

  static void transactions() throws Exception {
    for (var options : List.of("", "?jms.prefetchPolicy.all=0", "?jms.prefetchPolicy.all=1")) {
      try (var context = connect(options, JMSContext.SESSION_TRANSACTED); var other = connect("")) {
        var jobs = context.createQueue(NAME + options.length() + ".jobs");
        var results = context.createQueue(NAME + options.length() + ".results");
        send(other, jobs, "1", "2", "3");
        var consumer = context.createConsumer(jobs);
        expect(consumer, "1", "2");
        send(context, results, "rolled back");
        context.rollback();
        var again = consumer.receive(PATIENCE);
        same("1 true 2", again.getBody(String.class) + " " + again.getJMSRedelivered() + " " + again.getIntProperty("JMSXDeliveryCount"));
        expect(consumer, "2");
        send(context, results, "committed");
        context.commit();
        context.commit();
        consumer.close();
        expect(other.createConsumer(results), "committed");
        var last = other.createConsumer(jobs).receive(PATIENCE);
        same("3 false", last.getBody(String.class) + " " + last.getJMSRedelivered());
      }
    }
  }

  // Spring's JmsTemplate receives in this way.
  static void closingBeforeTheCommit() {
    try (var context = connect("", JMSContext.SESSION_TRANSACTED); var other = connect("")) {
      var jobs = context.createQueue(NAME + ".closed");
      send(other, jobs, "1", "2");
      try (var consumer = context.createConsumer(jobs)) {
        expect(consumer, "1");
      }
      context.commit();
      expect(other.createConsumer(jobs), "2");
    }
  }

  static void deadLetters() throws Exception {
    try (var context = connect("", JMSContext.SESSION_TRANSACTED)) {
      var queue = context.createQueue(NAME + ".poison");
      send(context, queue, NAME);
      context.commit();
      var consumer = context.createConsumer(queue);
      for (int attempt = 1; attempt <= 7; attempt++) {
        same(attempt, consumer.receive(PATIENCE).getIntProperty("JMSXDeliveryCount"));
        context.rollback();
      }
      expect(context.createConsumer(context.createQueue("DLQ"), "body = '" + NAME + "'"), NAME);
      same(null, consumer.receiveNoWait());
    }
  }

  static void polling() {
    try (var context = connect("?jms.prefetchPolicy.all=0")) {
      var queue = context.createQueue(NAME + ".polled");
      var consumers = List.of(context.createConsumer(queue), context.createConsumer(queue));
      for (int round = 0; round < 50; round++) {
        same(null, consumers.get(round % 2).receiveNoWait());
        send(context, queue, "a", "b");
        same("a", consumers.get(0).receiveBodyNoWait(String.class));
        same("b", consumers.get(1).receiveBodyNoWait(String.class));
      }
    }
  }

  static void prioritiesDelaysAndLifetimes() throws Exception {
    try (var context = connect("?jms.localMessageExpiry=false")) {
      var queue = context.createQueue(NAME + ".timed");
      context.createProducer().setTimeToLive(1).send(queue, "expired");
      context.createProducer().setDeliveryDelay(3_600_000).send(queue, "late");
      context.createProducer().setPriority(1).send(queue, "low");
      context.createProducer().send(queue, "usual");
      context.createProducer().setPriority(9).send(queue, "high");
      Thread.sleep(20);
      var consumer = context.createConsumer(queue);
      expect(consumer, "high", "usual", "low");
      context.createProducer().setDeliveryDelay(200).send(queue, "soon");
      var soon = consumer.receive(PATIENCE);
      same("soon true", soon.getBody(String.class) + " " + (System.currentTimeMillis() >= soon.getJMSDeliveryTime()));
    }
  }

  static void delaysInTransactions() {
    try (var context = connect("", JMSContext.SESSION_TRANSACTED); var other = connect("")) {
      var jobs = context.createQueue(NAME + ".failing");
      var retries = context.createQueue(NAME + ".retries");
      send(other, jobs, "1", "2");
      context.createProducer().setDeliveryDelay(100).send(retries, "rolled back");
      context.rollback();

      try (var consumer = context.createConsumer(jobs)) {
        expect(consumer, "1");
        context.createProducer().setDeliveryDelay(3_600_000).send(retries, "late");
        context.createProducer().setDeliveryDelay(500).send(retries, "soon");
        context.commit();
      }
      expect(other.createConsumer(retries), "soon");
      expect(other.createConsumer(jobs), "2");
    }
  }

  static void durableSubscriptions() {
    try (var context = connect("?jms.clientID=" + NAME); var other = connect("")) {
      var topic = context.createTopic(NAME + ".news");
      context.createDurableConsumer(topic, "mine", "body <> 'unwanted'", true).close();
      send(context, topic, "own");
      send(other, topic, "unwanted", "missed");
      try (var consumer = context.createDurableConsumer(topic, "mine", "body <> 'unwanted'", true)) {
        expect(consumer, "missed");
      }
      send(other, topic, "replaced");
      try (var consumer = context.createDurableConsumer(topic, "mine")) {
        send(other, topic, "new");
        expect(consumer, "new");
      }
      context.unsubscribe("mine");
      fails(InvalidDestinationRuntimeException.class, () -> context.unsubscribe("mine"));
      fails(InvalidClientIDRuntimeException.class, () -> connect("?jms.clientID=" + NAME));
    }
  }

  static void sharedSubscriptions() {
    try (var a = connect("?jms.prefetchPolicy.all=0"); var b = connect("?jms.prefetchPolicy.all=0")) {
      var topic = a.createTopic(NAME + ".shared");
      var lasting = List.of(a.createSharedDurableConsumer(topic, NAME), b.createSharedDurableConsumer(topic, NAME));
      var passing = List.of(a.createSharedConsumer(topic, NAME), b.createSharedConsumer(topic, NAME));
      send(a, topic, "1", "2");
      for (var pair : List.of(lasting, passing)) {
        expect(pair.get(0), "1");
        expect(pair.get(1), "2");
      }
      lasting.get(0).close();
      fails(JMSRuntimeException.class, () -> a.unsubscribe(NAME));
      lasting.get(1).close();
      send(a, topic, "kept");
      try (var later = b.createSharedDurableConsumer(topic, NAME)) {
        expect(later, "kept");
      }
      a.unsubscribe(NAME);
    }
  }

  static void wildcards() throws Exception {
    try (var context = connect("")) {
      var consumer = context.createConsumer(context.createTopic(NAME + ".prices.>"));
      send(context, context.createTopic(NAME + ".other.a"), "other");
      send(context, context.createTopic(NAME + ".prices.tea.green"), "price");
      same(context.createTopic(NAME + ".prices.tea.green"), consumer.receive(PATIENCE).getJMSDestination());
    }
  }
}
