// The messages of a publisher that have no outcome yet, and their division into requests. It does no I/O.

import { fromResponse, WeirError } from "../errors";
import type * as v1 from "../generated";
import { codecOf, type Fields, toBigInt } from "../protocol";
import { Queue } from "../queue";
import { type Failures, Outcome } from "./outcome";

const MESSAGE_BYTES_MAX = 32 << 20;
/** What a message counts beyond its encoding, in the buffer and in a request. */
const BUFFER_OVERHEAD = 100;
const REQUEST_OVERHEAD = 32;
const REQUEST_MESSAGES_MAX = 10_000;
/** With this many unanswered requests, only full ones are sent. */
const EAGER_REQUESTS = 2;
const UNANSWERED_MAX = 8;
/** JavaScript cannot block a caller that ignores `ready`. Its messages fail once they exceed the buffer by this much. */
const OVERFLOW_BYTES_MAX = 256 << 20;

const { encode } = codecOf("Publisher.PublishMessages");

interface Request {
  first: number;
  count: number;
  encoded: Buffer;
}

/** Messages complete in the order of their numbers, because responses and deadlines both have that order. */
export class Outbox {
  readonly unanswered: Request[] = [];
  failures: Failures = { count: 0, unread: 0 };
  /** The number of the oldest message without an outcome. */
  completed = 0;
  bytes = 0;
  readonly #pending = new Queue<{ outcome: Outcome; bytes: number; deadline: number }>();
  /** The last of the pending messages, each encoded as a request. Protobuf merges these when they are concatenated. */
  readonly #unsent = new Queue<Buffer>();
  #unsentBytes = 0;

  constructor(
    private readonly bufferBytes: number,
    private readonly overflowBytesMax = OVERFLOW_BYTES_MAX,
  ) {}

  /** An empty buffer takes a message of any size. */
  readonly hasRoom = (): boolean => this.bytes <= this.bufferBytes || this.length <= 1;

  get length(): number {
    return this.#pending.length;
  }

  add(message: Fields<v1.Message>, deadline: number): Outcome {
    const outcome = new Outcome();
    const encoded = encode({ messages: [message] });
    const refusal = this.#refusal(encoded.length);
    if (refusal) {
      outcome.fail(refusal, this.failures);
      return outcome;
    }

    const bytes = encoded.length + BUFFER_OVERHEAD;
    this.#pending.push({ outcome, bytes, deadline });
    this.bytes += bytes;
    this.#unsent.push(encoded);
    this.#unsentBytes += encoded.length;
    return outcome;
  }

  /** Returns the next request, if one should be sent now. */
  nextRequest(route: v1.PublishRoute): Buffer | undefined {
    const unsentSize = this.#unsentBytes + this.#unsent.length * REQUEST_OVERHEAD;
    const isFull = unsentSize >= route.requestBytes || this.#unsent.length >= REQUEST_MESSAGES_MAX;
    if (this.unanswered.length >= (isFull ? UNANSWERED_MAX : EAGER_REQUESTS) || !this.#sendable()) return undefined;

    const first = this.completed + this.length - this.#unsent.length;
    const parts = [encode({ firstNumber: first, route })];
    let room = route.requestBytes;
    let count = 0;
    for (let next = this.#sendable(); next && count < REQUEST_MESSAGES_MAX; next = this.#sendable()) {
      room -= next.length + REQUEST_OVERHEAD;
      if (room < 0 && count > 0) break;

      parts.push(next);
      count++;
      this.#removeUnsent();
    }

    const encoded = Buffer.concat(parts);
    this.unanswered.push({ first, count, encoded });
    return encoded;
  }

  /** Completes the messages of the oldest request. */
  answer({ partitions, offsets, failures }: v1.PublishMessagesResponse): void {
    const request = this.unanswered[0];
    if (request?.count !== offsets.length || request.count !== partitions.length) {
      throw new WeirError("INTERNAL", "", "the broker's response does not match its request");
    }
    this.unanswered.shift();

    const errors = new Map<number, WeirError>();
    for (const failure of failures) {
      const error = fromResponse(failure.error);
      for (const index of failure.indexes) errors.set(index, error);
    }

    offsets.forEach((offset, index) => {
      if (request.first + index < this.completed) return; // it has timed out

      const outcome = this.#removeOldest();
      const error = errors.get(index);
      if (error) outcome?.fail(error, this.failures);
      else outcome?.succeed({ partition: partitions[index] as number, offset: toBigInt(offset) });
    });
  }

  hasOverdue(now: number): boolean {
    const oldest = this.#pending.peek();
    return oldest !== undefined && oldest.deadline <= now;
  }

  /** Fails the overdue messages. Returns true if it has dropped an unanswered request, whose stream must then end. */
  failOverdue(now: number, ifSent: WeirError, ifUnsent: WeirError): boolean {
    while (this.hasOverdue(now)) {
      const wasSent = this.length > this.#unsent.length;
      if (!wasSent) this.#removeUnsent();
      this.#removeOldest()?.fail(wasSent ? ifSent : ifUnsent, this.failures);
    }

    const dropped = this.unanswered.filter(({ first, count }) => first + count <= this.completed).length;
    this.unanswered.splice(0, dropped);
    return dropped > 0;
  }

  /** Returns the oldest unsent message, unless it still waits for room in the buffer. */
  #sendable(): Buffer | undefined {
    const next = this.#unsent.peek();
    const sentBytes = this.bytes - this.#unsentBytes - this.#unsent.length * BUFFER_OVERHEAD;
    return next && (sentBytes === 0 || sentBytes + next.length + BUFFER_OVERHEAD <= this.bufferBytes)
      ? next
      : undefined;
  }

  #refusal(size: number): WeirError | undefined {
    if (size > MESSAGE_BYTES_MAX) {
      return new WeirError(
        "INVALID_ARGUMENT",
        "TOO_LARGE",
        `the message has ${size} bytes; no topic accepts more than 32 MiB`,
      );
    }
    if (this.bytes > this.bufferBytes + this.overflowBytesMax) {
      return new WeirError(
        "RESOURCE_EXHAUSTED",
        "BUFFER_FULL",
        "too many messages are waiting; await publisher.ready() between them",
      );
    }
    return undefined;
  }

  #removeUnsent(): void {
    const encoded = this.#unsent.shift();
    if (encoded) this.#unsentBytes -= encoded.length;
  }

  #removeOldest(): Outcome | undefined {
    const oldest = this.#pending.shift();
    if (!oldest) return undefined;

    this.completed++;
    this.bytes -= oldest.bytes;
    return oldest.outcome;
  }
}
