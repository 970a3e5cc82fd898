import dev.weir.client.Delivery;
import dev.weir.client.SubscribeOptions;
import dev.weir.client.WeirClient;

/** Bills each order. After SIGTERM it finishes the current ones, and leaves the others untouched. */
public class OrderConsumer {
  public static void main(String[] arguments) {
    var client = WeirClient.create();
    Runtime.getRuntime().addShutdownHook(new Thread(client::close));

    client.subscribe("billing/invoices-java", new SubscribeOptions().concurrency(8), OrderConsumer::bill).await();
  }

  private static void bill(Delivery order) {
    System.out.println("billed " + order.text());
  }
}
