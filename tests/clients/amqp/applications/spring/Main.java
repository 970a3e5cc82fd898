import java.net.URI;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.core.AnonymousQueue;
import org.springframework.amqp.core.BindingBuilder;
import org.springframework.amqp.core.Message;
import org.springframework.amqp.core.MessageListener;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.core.TopicExchange;
import org.springframework.amqp.rabbit.connection.CachingConnectionFactory;
import org.springframework.amqp.rabbit.connection.CorrelationData;
import org.springframework.amqp.rabbit.core.RabbitAdmin;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.listener.AbstractMessageListenerContainer;
import org.springframework.amqp.rabbit.listener.DirectMessageListenerContainer;
import org.springframework.amqp.rabbit.listener.SimpleMessageListenerContainer;
import org.springframework.amqp.rabbit.listener.adapter.MessageListenerAdapter;
import org.springframework.amqp.rabbit.listener.adapter.ReplyingMessageListener;

/** Uses Spring AMQP: both listener containers, failing listeners, request and reply, confirms and returns. */
public class Main {
  static final int PATIENCE_SECONDS = 60;
  static final CachingConnectionFactory FACTORY = new CachingConnectionFactory(URI.create(System.getenv("AMQP_URL") + "%2F"));
  static final RabbitAdmin ADMIN = new RabbitAdmin(FACTORY);

  public static void main(String[] arguments) {
    try {
      FACTORY.setPublisherConfirmType(CachingConnectionFactory.ConfirmType.CORRELATED);
      FACTORY.setPublisherReturns(true);
      listensInOrder();
      requeuesAndRejects();
      replies();
      confirmsAndReturns();
      FACTORY.destroy();
      System.exit(0);
    } catch (Throwable error) {
      error.printStackTrace();
      System.exit(1);
    }
  }

  static void listensInOrder() throws Exception {
    var exchange = new TopicExchange(unique());
    ADMIN.declareExchange(exchange);
    var queue = declare(QueueBuilder.durable(unique()).quorum().build());
    ADMIN.declareBinding(BindingBuilder.bind(queue).to(exchange).with("order.#"));
    var received = new LinkedBlockingQueue<String>();
    var container = start(new SimpleMessageListenerContainer(FACTORY), queue, message -> received.add(text(message)));
    new RabbitTemplate(FACTORY).invoke(template -> {
      for (int n = 0; n < 600; n++) template.convertAndSend(exchange.getName(), "order.new", "m" + n);
      template.waitForConfirmsOrDie(PATIENCE_SECONDS * 1000);
      return null;
    });
    for (int n = 0; n < 600; n++) expect("m" + n, next(received));
    container.stop();
    expect(0L, (long) ADMIN.getQueueInfo(queue.getName()).getMessageCount());
  }

  static void requeuesAndRejects() throws Exception {
    var dead = declare(new AnonymousQueue());
    var queue = declare(QueueBuilder.durable(unique()).deadLetterExchange("").deadLetterRoutingKey(dead.getName()).build());
    var redelivered = new LinkedBlockingQueue<Boolean>();
    var container = start(new DirectMessageListenerContainer(FACTORY), queue, message -> {
      boolean isRedelivered = message.getMessageProperties().isRedelivered();
      redelivered.add(isRedelivered);
      throw isRedelivered ? new AmqpRejectAndDontRequeueException("as planned") : new IllegalStateException("as planned");
    });
    var template = new RabbitTemplate(FACTORY);
    template.convertAndSend(queue.getName(), "poison");
    expect(List.of(false, true), List.of(next(redelivered), next(redelivered)));
    var letter = template.receive(dead.getName(), PATIENCE_SECONDS * 1000);
    expect("poison", text(letter));
    expect(1L, letter.getMessageProperties().getXDeathHeader().get(0).get("count"));
    container.stop();
  }

  static void replies() {
    var queue = declare(new Queue(unique()));
    var addresses = new LinkedBlockingQueue<String>();
    var adapter = new MessageListenerAdapter((ReplyingMessageListener<String, String>) String::toUpperCase);
    var container = new SimpleMessageListenerContainer(FACTORY);
    container.setAfterReceivePostProcessors(message -> {
      addresses.add(message.getMessageProperties().getReplyTo());
      return message;
    });
    start(container, queue, adapter);
    for (boolean isDirect : List.of(true, false)) {
      var template = new RabbitTemplate(FACTORY);
      template.setReplyTimeout(PATIENCE_SECONDS * 1000);
      template.setUseTemporaryReplyQueues(!isDirect);
      for (var request : List.of("a", "b", "c")) {
        expect(request.toUpperCase(), template.convertSendAndReceive(queue.getName(), request));
        // The template falls back to temporary queues if its probe for direct reply-to fails.
        expect(isDirect, addresses.remove().startsWith("amq.rabbitmq.reply-to."));
      }
      template.stop();
    }
    container.stop();
  }

  static void confirmsAndReturns() throws Exception {
    var template = new RabbitTemplate(FACTORY);
    template.setMandatory(true);
    var unroutable = new CorrelationData();
    template.convertAndSend("", unique(), "m", unroutable);
    expect(true, unroutable.getFuture().get(PATIENCE_SECONDS, TimeUnit.SECONDS).ack());
    expect(312, unroutable.getReturned().getReplyCode());
  }

  static AbstractMessageListenerContainer start(AbstractMessageListenerContainer container, Queue queue, MessageListener listener) {
    container.setQueues(queue);
    container.setMessageListener(listener);
    container.afterPropertiesSet();
    container.start();
    return container;
  }

  static Queue declare(Queue queue) {
    ADMIN.declareQueue(queue);
    return queue;
  }

  static String unique() {
    return "spring-" + UUID.randomUUID();
  }

  static String text(Message message) {
    return new String(message.getBody());
  }

  static <T> T next(BlockingQueue<T> values) throws InterruptedException {
    return values.poll(PATIENCE_SECONDS, TimeUnit.SECONDS);
  }

  static void expect(Object expected, Object actual) {
    if (!expected.equals(actual)) throw new AssertionError("expected " + expected + ", got " + actual);
  }
}
