// Reads a topic without a subscription.

import { integer, milliseconds, type TimeoutOptions, timeoutOf, UINT32_MAX } from "./checks";
import { isTransient, timeoutError } from "./errors";
import { StoredMessage } from "./message";
import { type RequestOf, toOffset } from "./protocol";
import type { Brokers } from "./transport/brokers";
import { Stream } from "./transport/stream";
import { Backoff, onAbort } from "./waiting";

const SILENCE_MS = 5_000;

export interface ReadOptions extends TimeoutOptions {
  /** Default: all partitions. */
  partition?: number;
  /** An offset or a time. An offset requires `partition`, unless the topic has only one. Default: `earliest`. */
  from?: "earliest" | "latest" | bigint | number | Date;
  /** Waits for new messages, instead of ending after the existing ones. It retries without limit by default. */
  follow?: boolean;
  /** Ends the iteration without an error. */
  signal?: AbortSignal;
}

function startOf(from: ReadOptions["from"] = "earliest"): RequestOf<"Log.Read"> {
  if (from === "earliest") return {};
  if (from === "latest") return { latest: true };
  return typeof from === "object" ? { timeMs: milliseconds("from", from.getTime()) } : { offset: toOffset(from) };
}

export async function* read(
  brokers: Brokers,
  topic: string,
  options: ReadOptions,
): AsyncGenerator<StoredMessage, void> {
  const { follow, signal } = options;
  const partition = integer("partition", options.partition, 0, UINT32_MAX);
  const timeoutMs = follow && options.timeoutMs === undefined ? Number.POSITIVE_INFINITY : timeoutOf(options);
  const backoff = new Backoff();
  let start = startOf(options.from);
  let failingSince: number | undefined;

  while (!signal?.aborted) {
    const request = { topic, partition, follow, ...start };
    const stream = new Stream(brokers, "Log.Read", request, { silenceMs: SILENCE_MS, hasHeartbeats: true });
    const unlisten = onAbort(signal, () => stream.end());
    try {
      let responses = 0;
      for await (const { messages, position } of stream) {
        for (const message of messages) {
          if (signal?.aborted) return;
          yield new StoredMessage(message);
        }

        if (position) start = { position };
        // Even a stream that cannot read has a first response.
        if (++responses > 1) {
          failingSince = undefined;
          backoff.reset();
        }
      }
      if (!follow) return;
    } catch (error) {
      if (!isTransient(error)) throw error;

      failingSince ??= performance.now();
      if (performance.now() - failingSince >= timeoutMs) throw timeoutError(`cannot read ${topic}`, error);
    } finally {
      unlisten();
    }
    await backoff.pause(signal);
  }
}
