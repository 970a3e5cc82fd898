package dev.weir.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.weir.client.testing.LocalBroker;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import weir.v1.SubscriberGrpc;
import weir.v1.Weir;
import weir.v1.Weir.SubscriptionMode;

/** Threads, futures and closing, with a real broker. tests/clients/packages has what all languages share. */
@Timeout(value = 120, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class ClientTest {
  private static final Message ORDER = Message.of("order");

  @TempDir
  private static Path folder;
  private static LocalBroker broker;

  private final WeirClient client = broker.client();
  private final String name = "t" + UUID.randomUUID();

  @BeforeAll
  static void startBroker() {
    broker = LocalBroker.start("--socket=" + folder.resolve("socket"));
  }

  @AfterAll
  static void stopBroker() {
    broker.close();
  }

  @BeforeEach
  void createTopic() {
    client.createTopic(name, 1);
    client.createSubscription(name, name, SubscriptionMode.KEY_SHARED);
  }

  @AfterEach
  void closingLeavesNoThread() throws InterruptedException {
    client.close();
    for (Thread thread : Thread.getAllStackTraces().keySet()) {
      if (thread.getName().startsWith("weir-")) {
        thread.join();
      }
    }
  }

  @Test
  void callbacksMayPublishWaitAndFlushWhileTheBufferIsFull() {
    Publisher publisher = client.publisher(name, new PublisherOptions().bufferBytes(500));
    var callbacks = Stream.generate(() -> publisher.publish(ORDER).thenRun(() -> {
      publisher.publish(ORDER).join();
      publisher.flush();
    })).limit(20).toList();

    callbacks.forEach(CompletableFuture::join);
    assertEquals(40, client.read(name).stream().count());
  }

  @Test
  void aBlockedCallbackHoldsBackNoOtherFuture() {
    Publisher publisher = client.publisher(name, new PublisherOptions().bufferBytes(1));
    var release = new CompletableFuture<Void>();
    Thread test = Thread.currentThread();
    publisher.publish(ORDER).thenRun(() -> {
      if (Thread.currentThread() != test) {
        release.join();
      }
    });

    assertEquals(1, publisher.publish(ORDER).join().offset());
    publisher.flush();
    release.complete(null);
  }

  @Test
  void closingFlushesInAnInterruptedThreadAndReportsUnreadFailures() {
    client.publisher("absent").publish(ORDER);
    Publisher publisher = client.publisher(name);
    var stored = publisher.publish(ORDER);

    Thread.currentThread().interrupt();
    assertEquals("NO_TOPIC", assertThrows(WeirException.class, client::close).reason());
    assertTrue(Thread.interrupted());
    assertEquals(new Position(0, 0), stored.getNow(null));
    assertThrows(IllegalStateException.class, () -> publisher.publish(ORDER));
    assertThrows(WeirException.class, () -> client.publish(name, ORDER));
  }

  @Test
  void anAsynchronousHandlerSettlesWithItsStage() throws InterruptedException {
    var attempts = new LinkedBlockingQueue<Integer>();
    client.publish(name, ORDER);
    var subscription = client.subscribe(name, Handler.async(delivery -> CompletableFuture.runAsync(() -> {
      attempts.add(delivery.attempt());
      if (delivery.attempt() == 1) {
        throw new IllegalStateException("the first attempt fails");
      }
    })));

    assertEquals(List.of(1, 2), List.of(attempts.take(), attempts.take()));
    subscription.close();
    assertEquals(1, position());
  }

  @Test
  void aHandlerMayCloseItsSubscriptionButNotItsClient() {
    var own = new CompletableFuture<Subscription>();
    client.publish(name, ORDER);
    client.publish(name, ORDER);
    own.complete(client.subscribe(name, delivery -> {
      own.get().close();
      assertThrows(IllegalStateException.class, client::close);
    }));

    own.join().await();
    assertEquals(1, position());
  }

  @Test
  void aCallbackOfAReplyMayMakeAnotherRequest() {
    Duration timeout = Duration.ofMinutes(1);
    client.subscribe(name, request -> client.reply(request, Message.of(request.text() + "!")));

    var second = client.requestAsync(name, ORDER, timeout).thenApply(reply -> client.request(name, reply, timeout));
    assertEquals("order!!", second.join().text());
  }

  @Test
  void anotherThreadEndsAFollowingReader() {
    client.publish(name, Message.of("earlier"));
    TopicReader reader = client.read(name, new ReadOptions().fromLatest().follow());
    client.publish(name, ORDER);
    assertEquals("order", reader.iterator().next().text());

    CompletableFuture.runAsync(reader::close);
    assertFalse(reader.iterator().hasNext());
  }

  @Test
  void aDelayedMessageIsCancelledOnce() {
    Position position = client.publish(name, ORDER.withDelay(Duration.ofDays(1)));
    client.cancelScheduled(name, position);

    var error = assertThrows(WeirException.class, () -> client.cancelScheduled(name, position));
    assertEquals("NOT_SCHEDULED", error.reason());
  }

  @Test
  void aClientConnectsToASocket() {
    try (var local = WeirClient.builder().ignoreEnvironment().servers("unix:" + folder.resolve("socket")).build()) {
      assertEquals(new Position(0, 0), local.publish(name, ORDER));
    }
  }

  private long position() {
    var request = Weir.GetPositionRequest.newBuilder().setSubscription(name).build();
    return SubscriberGrpc.newBlockingStub(client.channel()).getPosition(request).getOffset();
  }
}
