import dev.weir.client.Message;
import dev.weir.client.WeirClient;

/** Publishes an order, and prints the messages of a subscription. */
public class Shop {
  public static void main(String[] arguments) {
    var client = WeirClient.create(); // finds the address, the CA and the token in its environment
    Runtime.getRuntime().addShutdownHook(new Thread(client::close)); // ends cleanly on SIGTERM and Ctrl-C

    client.publish("orders", Message.of("two coffees").withKey("customer-7"), "order-3");
    client.subscribe("mailer", order -> System.out.println(order.text())).await();
  }
}
