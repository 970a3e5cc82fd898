package dev.weir.client;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.ArrayList;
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

  @Test
  void theFailureOfAnOlderMessageDoesNotWeakenADoubt() {
    Lease oldest = arrive("a");
    Lease between = arrive("a");
    attachment.doubt(arrive("b"));
    attachment.doubt(oldest);

    between.doubt = attachment.doubtOf(between);
    assertFalse(attachment.endDoubt(between));
  }

  @Test
  void onlyUnsettledStartsAreReportedAndOnlyOnce() {
    var dispatcher = new Dispatcher("mailer", () -> {});
    var response = ReceiveResponse.newBuilder().setAckDeadlineMs(86_400_000);
    response.getTermsBuilder().setConfirmStarts(false);
    List.of(0, 1, 2, 3).forEach(offset -> response.addMessagesBuilder().setOffset(offset));
    dispatcher.add(response.build(), attachment, System.nanoTime());

    var reported = new ArrayList<List<Long>>();
    dispatcher.work(delivery -> {
      if (delivery.offset() >= 1) {
        delivery.keep();
      }
      if (delivery.offset() >= 2) {
        reported.add(dispatcher.takeReport().starts().stream().map(lease -> lease.number).toList());
      }
      if (delivery.offset() == 3) {
        dispatcher.tryEnd();
      }
    });
    assertEquals(List.of(List.of(1L, 2L), List.of(3L)), reported);
  }
}
