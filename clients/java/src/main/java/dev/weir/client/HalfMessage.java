package dev.weir.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import weir.v1.TransactionsOuterClass.PrepareRequest;

/** Messages that no reader sees until a {@link ProducerGroup} commits them together. */
public final class HalfMessage {
  private final PrepareRequest.Builder request = PrepareRequest.newBuilder();
  private final StagedMessages messages = new StagedMessages();

  /** The id has 1 to 128 bytes, and is unique in its group. */
  public HalfMessage(String id) {
    // Without an id, a broker would choose another one for each attempt.
    Arguments.checkRange("the size of the id", id.getBytes(UTF_8).length, 1, 128);
    request.setId(id);
  }

  /** Adds a message. It calls no broker. */
  public HalfMessage publish(String topic, Message message) {
    messages.add(topic, message);
    return this;
  }

  /** Sets the time until the first check. Default: 6 s. */
  public HalfMessage checkAfter(Duration time) {
    request.setCheckAfterMs(time.toMillis());
    return this;
  }

  /** Sets the time until the second check, which then doubles. Default: 30 s. */
  public HalfMessage checkInterval(Duration time) {
    request.setCheckIntervalMs(time.toMillis());
    return this;
  }

  /** Sets the number of checks without a decision after which the half message is parked. Default: 15. */
  public HalfMessage checksMax(int count) {
    request.setChecksMax(count);
    return this;
  }

  PrepareRequest requestFor(String group) {
    return request.clone().setGroup(group).addAllPublishes(messages.build()).build();
  }
}
