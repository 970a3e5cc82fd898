package dev.weir.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** Messages, and the texts and delays of their failures. */
class MessageTest {
  @Test
  void changesOfArraysDoNotReachAMessage() {
    byte[] bytes = {'a'};
    Message message = Message.of(bytes).withKey(bytes).withHeader("h", bytes);
    bytes[0] = 'b';
    message.value()[0] = 'c';

    assertEquals(Message.of("a").withKey("a").withHeader("h", "a"), message);
  }

  @Test
  void aHeaderReplacesThoseOfItsName() {
    Message message = Message.tombstone().withHeader("h", "1").withHeader("g", "2").withHeader("h", "3");

    assertEquals(2, message.headers().size());
    assertEquals(Optional.of("3"), message.header("h"));
    assertNull(message.value());
  }

  @Test
  void anErrorIsCutBetweenCharacters() {
    assertEquals("ä".repeat(127), Delivery.shortened("ä".repeat(200)));
  }

  @Test
  void theBackoffDoublesUpToTenSeconds() {
    assertEquals(List.of(100L, 200L, 10_000L), Stream.of(1, 2, 5_000).map(Delivery::backoffMillis).toList());
  }
}
