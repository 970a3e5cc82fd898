package shop;

import dev.weir.client.Message;
import dev.weir.client.Position;
import dev.weir.client.Publisher;
import dev.weir.client.PublisherOptions;
import dev.weir.client.SubscribeOptions;
import dev.weir.client.Subscription;
import dev.weir.client.WeirClient;
import dev.weir.client.WeirException;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.http.ResponseEntity;
import org.springframework.stereotype.Component;
import org.springframework.web.bind.annotation.ExceptionHandler;
import org.springframework.web.bind.annotation.PathVariable;
import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;

/** Takes orders over HTTP, and sends a mail for each. */
@SpringBootApplication
public class ShopService {
  public static void main(String[] arguments) {
    SpringApplication.run(ShopService.class, arguments);
  }

  @Bean // the variable WEIR_SERVER also sets this property
  WeirClient weir(@Value("${weir.server:127.0.0.1:7420}") String servers) {
    return WeirClient.builder().servers(servers).build();
  }

  @Bean
  Publisher orders(WeirClient weir) {
    return weir.publisher("orders", new PublisherOptions().timeout(Duration.ofSeconds(10)));
  }

  @Bean
  Subscription mails(WeirClient weir, Mailer mailer) {
    var subscription = weir.subscribe("mailer", new SubscribeOptions().concurrency(8), mailer::send);
    subscription.ended().exceptionally(error -> {
      System.exit(1); // after a permanent error, the service must not look healthy
      return null;
    });
    return subscription;
  }

  @Component
  static class Mailer {
    void send(Message order) {
      System.out.println("mailed " + order.text());
    }
  }

  @RestController
  record OrderController(Publisher orders) {
    @PostMapping("/orders/{customer}") // responds once the order is stored
    CompletableFuture<Position> order(@PathVariable String customer, @RequestBody String order) {
      return orders.publish(Message.of(order).withKey(customer));
    }

    @ExceptionHandler
    ResponseEntity<String> failed(WeirException error) {
      if (!error.isTransient()) {
        throw error;
      }
      return ResponseEntity.status(503).body("the order may not be stored");
    }
  }
}
