import dev.weir.client.Message;
import dev.weir.client.Publisher;
import dev.weir.client.WeirClient;
import java.util.concurrent.CompletableFuture;

/** Publishes five orders a second. After SIGTERM it waits until the last one is stored. */
public class OrderPublisher {
  private static volatile boolean isStopping;

  public static void main(String[] arguments) throws InterruptedException {
    var closed = new CompletableFuture<Void>();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      isStopping = true;
      closed.join();
    }));

    try (var client = WeirClient.create()) {
      Publisher orders = client.publisher("shop/orders");
      for (long number = 1; !isStopping; number++) {
        Message order = Message.of("order " + number + " from java").withKey("customer-" + number % 10);
        orders.publish(order).exceptionally(error -> {
          isStopping = true; // closing the client then throws the error
          return null;
        });
        Thread.sleep(200);
      }
    } finally {
      closed.complete(null);
    }
  }
}
