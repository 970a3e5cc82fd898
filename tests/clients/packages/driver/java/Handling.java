import dev.weir.client.Delivery;
import dev.weir.client.Handler;
import dev.weir.client.Message;
import dev.weir.client.RejectException;
import dev.weir.client.SubscribeOptions;
import dev.weir.client.Subscription;
import dev.weir.client.WeirClient;
import java.io.IOException;
import java.util.Locale;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;

/** The scenarios that subscribe. */
final class Handling {
  private Handling() {}

  static void subscribe(WeirClient client, String name) {
    serve(client, name, delivery -> {
      announce(delivery);
      obey(Driver.INPUT.next());
    });
  }

  static void respond(WeirClient client, String name) {
    serve(client, name, request -> client.reply(request, Message.of(request.text().toUpperCase(Locale.ROOT))));
  }

  static void work(WeirClient client, String name) {
    if (Driver.flag("auto").isPresent()) {
      serve(client, name, Handling::announce);
      return;
    }

    var recipients = new ConcurrentHashMap<String, Consumer<String>>();
    new Thread(() -> Driver.INPUT.forEachRemaining(line -> {
      String[] words = line.split(" ", 2);
      recipients.get(words[1]).accept(words[0]);
    })).start();

    serve(client, name, delivery -> {
      var first = new CompletableFuture<String>();
      recipients.put(delivery.text(), command -> {
        if (!first.complete(command)) {
          settleKept(delivery, command);
        }
      });
      announce(delivery);

      if (first.get().equals("keep")) {
        delivery.keep();
      } else {
        obey(first.get());
      }
    });
  }

  static void announce(Delivery delivery) {
    Driver.say("got", delivery.text(), delivery.attempt());
  }

  static void serve(WeirClient client, String name, Handler handler) {
    var options = new SubscribeOptions();
    Driver.flag("concurrency").map(Integer::parseInt).ifPresent(options::concurrency);
    Driver.flag("prefetch").map(Integer::parseInt).ifPresent(options::prefetch);
    Driver.seconds("lease-max").ifPresent(options::leaseMax);
    Subscription subscription = client.subscribe(name, options, handler);

    var closed = new CompletableFuture<Void>();
    Runtime.getRuntime().addShutdownHook(new Thread(() -> {
      subscription.stop();
      Driver.say("stopping");
      client.close();

      closed.complete(null);
      new Semaphore(0).acquireUninterruptibly(); // the main thread prints the last line, and halts
    }));
    subscription.await();
    closed.join();
  }

  private static void obey(String command) throws IOException {
    if (command.equals("reject")) {
      throw new RejectException("unreadable");
    }
    if (!command.equals("ack")) {
      throw new IOException("wrapped", new IOException("the handler fails"));
    }
  }

  private static void settleKept(Delivery delivery, String command) {
    try {
      obey(command);
      delivery.ack();
    } catch (IOException | RejectException error) {
      delivery.nack(error);
    }
  }
}
