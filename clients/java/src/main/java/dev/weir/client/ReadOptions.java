package dev.weir.client;

import java.time.Instant;
import weir.v1.Weir.ReadRequest;

/** Options of {@link WeirClient#read}. By default, all partitions are read from their start to their current end. */
public final class ReadOptions {
  final ReadRequest.Builder request = ReadRequest.newBuilder();

  /** Reads only this partition. */
  public ReadOptions partition(int number) {
    Arguments.checkRange("partition", number, 0, Integer.MAX_VALUE);
    request.setPartition(number);
    return this;
  }

  /** Starts at an offset. It requires a partition, unless the topic has only one. */
  public ReadOptions fromOffset(long offset) {
    Arguments.checkRange("offset", offset, 0, Long.MAX_VALUE);
    request.setOffset(offset);
    return this;
  }

  /** Starts with the first messages that were appended at or after this time. */
  public ReadOptions fromTime(Instant time) {
    request.setTimeMs(Math.max(0, time.toEpochMilli()));
    return this;
  }

  /** Starts with the messages that are published after {@link WeirClient#read} has returned. */
  public ReadOptions fromLatest() {
    request.setLatest(true);
    return this;
  }

  /** Waits for new messages, until the reader is closed. */
  public ReadOptions follow() {
    request.setFollow(true);
    return this;
  }
}
