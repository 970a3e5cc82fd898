import jakarta.jms.*;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.qpid.jms.JmsConnectionFactory;
import org.springframework.context.annotation.*;
import org.springframework.jms.annotation.*;
import org.springframework.jms.config.DefaultJmsListenerContainerFactory;
import org.springframework.jms.connection.CachingConnectionFactory;
import org.springframework.jms.core.JmsTemplate;

/** A Spring application with a transacted listener that fails once, and a template that waits for its replies. */
@Configuration(proxyBeanMethods = false)
@EnableJms
public class Spring {
  static final AtomicInteger attempts = new AtomicInteger();

  @Bean
  ConnectionFactory connections() {
    return new CachingConnectionFactory(new JmsConnectionFactory("amqp://127.0.0.1:" + System.getenv("AMQP_PORT")));
  }

  @Bean
  DefaultJmsListenerContainerFactory jmsListenerContainerFactory(ConnectionFactory connections) {
    var factory = new DefaultJmsListenerContainerFactory();
    factory.setConnectionFactory(connections);
    factory.setSessionTransacted(true);
    factory.setConcurrency("2");
    factory.setErrorHandler(error -> {});
    return factory;
  }

  @JmsListener(destination = "${queue}")
  String shout(String text) {
    if (attempts.incrementAndGet() == 2) throw new RuntimeException("it is repeated");
    return text.toUpperCase();
  }

  public static void main(String[] arguments) throws Exception {
    var queue = "t" + UUID.randomUUID();
    System.setProperty("queue", queue);
    try (var context = new AnnotationConfigApplicationContext(Spring.class)) {
      var template = new JmsTemplate(context.getBean(ConnectionFactory.class));
      template.setReceiveTimeout(60_000);
      for (var text : new String[] {"a", "b", "c"}) {
        var reply = template.sendAndReceive(queue, session -> session.createTextMessage(text));
        if (!reply.getBody(String.class).equals(text.toUpperCase())) throw new AssertionError(reply);
      }
      if (attempts.get() != 4) throw new AssertionError(attempts + " attempts");
    }
  }
}
