package dev.weir.client;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.google.protobuf.ByteString;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import weir.v1.Weir;

/** An immutable message. Arrays are copied in both directions, and texts are encoded as UTF-8. */
public class Message {
  private final Weir.Message content;
  private final long delayMillis;

  Message(Weir.Message content) {
    this(content, 0);
  }

  private Message(Weir.Message content, long delayMillis) {
    this.content = content;
    this.delayMillis = delayMillis;
  }

  /** Returns a message with this value. */
  public static Message of(byte[] value) {
    return new Message(Weir.Message.newBuilder().setValue(ByteString.copyFrom(value)).build());
  }

  /** Returns a message with this value. */
  public static Message of(String value) {
    return new Message(Weir.Message.newBuilder().setValue(ByteString.copyFromUtf8(value)).build());
  }

  /** Returns a message without a value, which deletes its key from a compacted topic. */
  public static Message tombstone() {
    return new Message(Weir.Message.getDefaultInstance());
  }

  /** Returns a copy with a key. Messages with the same key keep their order. */
  public Message withKey(byte[] key) {
    return new Message(content.toBuilder().setKey(ByteString.copyFrom(key)).build(), delayMillis);
  }

  /** Returns a copy with a key. Messages with the same key keep their order. */
  public Message withKey(String key) {
    return withKey(key.getBytes(UTF_8));
  }

  /** Returns a copy with a header, which replaces all others of its name. */
  public Message withHeader(String name, byte[] value) {
    var copy = content.toBuilder().clearHeaders();
    for (Weir.Header header : content.getHeadersList()) {
      if (!header.getName().equals(name)) {
        copy.addHeaders(header);
      }
    }

    copy.addHeaders(Weir.Header.newBuilder().setName(name).setValue(ByteString.copyFrom(value)));
    return new Message(copy.build(), delayMillis);
  }

  /** Returns a copy with a header, which replaces all others of its name. */
  public Message withHeader(String name, String value) {
    return withHeader(name, value.getBytes(UTF_8));
  }

  /** Returns a copy with the time of its event. Default: the time of its publication. */
  public Message withTimestamp(Instant time) {
    return new Message(content.toBuilder().setTimestampMs(time.toEpochMilli()).build(), delayMillis);
  }

  /** Returns a copy that reaches its topic this long after it is published. Zero or less means no delay. */
  public Message withDelay(Duration delay) {
    return new Message(content.toBuilder().clearDeliverAtMs().build(), delay.toMillis());
  }

  /** Returns a copy that reaches its topic at this time. */
  public Message withDeliveryTime(Instant time) {
    return new Message(content.toBuilder().setDeliverAtMs(Math.max(0, time.toEpochMilli())).build());
  }

  /** Returns the value, or null for a tombstone. */
  public byte[] value() {
    return content.hasValue() ? content.getValue().toByteArray() : null;
  }

  /** Returns the value as text, or null for a tombstone. */
  public String text() {
    return content.hasValue() ? content.getValue().toStringUtf8() : null;
  }

  /** Returns the key as text. */
  public Optional<String> key() {
    return keyBytes().map(key -> new String(key, UTF_8));
  }

  /** Returns the key. */
  public Optional<byte[]> keyBytes() {
    return content.hasKey() ? Optional.of(content.getKey().toByteArray()) : Optional.empty();
  }

  /** Returns the value of the last header with this name, as text. */
  public Optional<String> header(String name) {
    return headerBytes(name).map(value -> new String(value, UTF_8));
  }

  /** Returns the value of the last header with this name. */
  public Optional<byte[]> headerBytes(String name) {
    return headers().stream()
        .filter(header -> header.getName().equals(name))
        .reduce((earlier, later) -> later)
        .filter(Weir.Header::hasValue)
        .map(header -> header.getValue().toByteArray());
  }

  /** Returns all headers in order. Names may repeat. */
  public List<Weir.Header> headers() {
    return content.getHeadersList();
  }

  /** Returns the time of the event, which every stored message has. */
  public Optional<Instant> timestamp() {
    return content.hasTimestampMs() ? Optional.of(Instant.ofEpochMilli(content.getTimestampMs())) : Optional.empty();
  }

  /** Returns what is sent if this thread publishes the message now. */
  Weir.Message outgoing() {
    Weir.Message traced = Tracing.withCurrentSpan(content);
    if (delayMillis <= 0) {
      return traced;
    }
    return traced.toBuilder().setDeliverAtMs(System.currentTimeMillis() + delayMillis).build();
  }

  /** Compares the contents, and not the place at which a message is stored. */
  @Override
  public boolean equals(Object other) {
    return other instanceof Message message && getClass() == other.getClass()
        && content.equals(message.content) && delayMillis == message.delayMillis;
  }

  @Override
  public int hashCode() {
    return content.hashCode();
  }

  @Override
  public String toString() {
    return "Message[key=" + key().orElse(null) + ", " + content.getValue().size() + " bytes]";
  }
}
