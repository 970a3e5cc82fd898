package dev.weir.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import org.junit.jupiter.api.Test;
import weir.v1.Weir.ReceiveResponse;
import weir.v1.Weir.ReceivedMessage;

/** The order in which prefetched messages may start. */
class OrderingTest {
  private final Attachment attachment = new Attachment();
  private final KeyedQueue queue = new KeyedQueue();
  private long arrivals;

  private Lease arrive(String key) {
    var message = ReceivedMessage.newBuilder().setMessage(Message.of("").withKey(key).outgoing()).build();
    var lease = new Lease(message, ReceiveResponse.getDefaultInstance(), attachment, arrivals++, 0);
    queue.add(lease);
    return lease;
  }

  @Test
  void aDroppedMessagePassesItsKeyOn() {
    Lease running = arrive("a");
    Lease stale = arrive("a");
    Lease fresh = arrive("a");
    assertEquals(running, queue.poll());
    assertNull(queue.poll());

    Lease younger = arrive("b");
    queue.release(running);
    queue.removeIf(stale::equals);
    assertEquals(List.of(fresh, younger), List.of(queue.poll(), queue.poll()));
  }

  @Test
  void onlyALaterMessageEndsADoubtAndNotANewerOne() {
    Lease earlier = arrive("a");
    Lease failed = arrive("b");
    Lease later = arrive("b");
    attachment.doubt(failed);
    earlier.doubt = attachment.doubtOf(earlier);
    later.doubt = attachment.doubtOf(later);
    assertFalse(attachment.endDoubt(earlier));

    attachment.doubt(failed);
    assertFalse(attachment.endDoubt(later));

    later.doubt = attachment.doubtOf(later);
    assertTrue(attachment.endDoubt(later));
    assertFalse(attachment.isInDoubt(later));
  }
}
