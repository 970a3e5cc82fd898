// Publishes the messages of one topic in batches, on a stream that it replaces after failures.

import { randomUUID } from "node:crypto";
import { setImmediate as nextTurn } from "node:timers/promises";
import { integer, timeoutOf } from "../checks";
import { closedError, isTransient, timeoutError, WeirError } from "../errors";
import type * as v1 from "../generated";
import { type Data, type DelayOptions, type MessageOptions, type Position, toFields } from "../message";
import { type Brokers, SILENCE_MS } from "../transport/brokers";
import { Stream } from "../transport/stream";
import { Backoff, Condition, oncePerTurn, TimeSlice } from "../waiting";
import { Outbox } from "./outbox";
import type { Failures } from "./outcome";

const TICK_MS = 250;
const IDLE_MS = 30_000;

export interface PublisherOptions {
  /** Size of the messages without an outcome above which `ready` waits. Default: 8 MiB. */
  bufferBytes?: number;
  /** Time after which a message without an outcome fails. Default: 60,000. */
  timeoutMs?: number;
}

/** Stores each message once, and those with the same key in the order of the calls. */
export class Publisher {
  readonly #name = randomUUID();
  readonly #timeoutMs: number;
  readonly #outbox: Outbox;
  readonly #progress = new Condition();
  readonly #slice = new TimeSlice();
  readonly #closed = new AbortController();
  readonly #sendSoon = oncePerTurn(() => this.#send(), process.nextTick);
  #running: Promise<void> | undefined;
  #closing: Promise<void> | undefined;
  #stream: Stream<"Publisher.PublishMessages"> | undefined;
  /** It is set once the current stream has responded. */
  #route: v1.PublishRoute | undefined;
  #lastError: WeirError | undefined;
  /** Milliseconds, counted in ticks, so that a blocked event loop fails no message. */
  #clock = 0;
  #lastUse = 0;

  /** @internal */
  constructor(
    private readonly brokers: Brokers,
    private readonly topic: string,
    options: PublisherOptions,
    /** The publishers that the client must close. An idle one is not among them, so that it can be collected. */
    private readonly active: Set<Publisher>,
  ) {
    this.#timeoutMs = timeoutOf(options);
    this.#outbox = new Outbox(integer("bufferBytes", options.bufferBytes ?? 8 << 20, 1));
  }

  /**
   * Copies a message into the buffer. The promise resolves once the message is committed. If you do not await it,
   * await `ready` after each message, and `flush` at the end.
   *
   * Throws at once if an argument is invalid or the publisher is closed.
   */
  publish(value: Data, options: MessageOptions & DelayOptions = {}): Promise<Position> {
    if (this.#closing || this.brokers.isClosed) throw closedError("publisher");

    const outcome = this.#outbox.add(toFields(value, options), this.#clock + this.#timeoutMs + TICK_MS);
    this.#lastUse = this.#clock;
    this.#running ??= this.#run().finally(() => this.#rest());
    this.#sendSoon();
    return outcome;
  }

  /** Resolves once the buffer has room. It also lets the event loop run if the caller has held it for some time. */
  ready(): Promise<void> {
    const mustYield = this.#slice.isOver(performance.now());
    return mustYield && this.#outbox.hasRoom() ? nextTurn() : this.#progress.until(this.#outbox.hasRoom);
  }

  /** Waits for the outcomes of all earlier messages. Rejects if a message has failed since the previous flush. */
  async flush(): Promise<void> {
    const earlier = this.#outbox.failures;
    await this.#drain();

    // A concurrent flush may have reported the earlier failures, but this caller must learn of them too.
    const latest = this.#outbox.failures;
    if (latest.count > 0) this.#outbox.failures = { count: 0, unread: 0 };
    this.#report(earlier);
    this.#report(latest);
  }

  /** Waits for all outcomes. Rejects if a message has failed, unless its promise or a flush has reported that. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    await this.#drain();
    this.#closed.abort();
    this.#stream?.end();
    await this.#running;

    this.active.delete(this);
    if (this.#outbox.failures.unread > 0) this.#report(this.#outbox.failures);
  }

  #drain(): Promise<void> {
    const end = this.#outbox.completed + this.#outbox.length;
    return this.#progress.until(() => this.#outbox.completed >= end);
  }

  #report({ count, first }: Failures): void {
    if (!first) return;
    throw new WeirError(
      first.code,
      first.reason,
      `${count} of the messages for ${this.topic} failed; the first: ${first.detail}`,
    );
  }

  async #run(): Promise<void> {
    this.active.add(this);
    const ticker = setInterval(() => this.#tick(), TICK_MS);
    const backoff = new Backoff();

    while (this.#outbox.length > 0) {
      await this.#useStream(backoff).catch((error) => this.#onStreamError(error));
      if (this.#outbox.length > 0) await backoff.pause(this.#closed.signal);
    }
    clearInterval(ticker);
  }

  #rest(): void {
    // A promise's callback may have published since the loop of `run` ended.
    this.#running = this.#outbox.length > 0 ? this.#run().finally(() => this.#rest()) : undefined;
    if (!this.#running && this.#outbox.failures.unread === 0) this.active.delete(this);
    this.#warnOfUnread();
  }

  async #useStream(backoff: Backoff): Promise<void> {
    const open = { topic: this.topic, publisher: this.#name };
    const options = { silenceMs: SILENCE_MS, hasHeartbeats: true, isDuplex: true };
    const stream = new Stream(this.brokers, "Publisher.PublishMessages", { open }, options);
    this.#stream = stream;
    this.#route = undefined;

    for await (const response of stream) {
      if (response.route && !this.#route) {
        for (const request of this.#outbox.unanswered) stream.write(request.encoded);
      }
      this.#route = response.route ?? this.#route;

      if (response.offsets.length > 0) {
        this.#outbox.answer(response);
        this.#lastError = undefined;
        this.#progress.notify();
        backoff.reset();
      }
      this.#send();
    }
  }

  #onStreamError(error: WeirError): void {
    if (isTransient(error)) {
      this.#lastError = error;
      return;
    }

    this.#outbox.failOverdue(Number.POSITIVE_INFINITY, error, error);
    this.#progress.notify();
  }

  #send(): void {
    while (this.#route && this.#stream?.hasEnded === false) {
      const request = this.#outbox.nextRequest(this.#route);
      if (!request) return;
      this.#stream.write(request);
    }
  }

  #tick(): void {
    this.#clock += TICK_MS;
    this.#warnOfUnread();
    if (this.#outbox.length === 0 && this.#clock - this.#lastUse >= IDLE_MS) this.#stream?.end();
    if (!this.#outbox.hasOverdue(this.#clock)) return;

    const ifSent = timeoutError(`no response within ${this.#timeoutMs} ms; the message may be stored`, this.#lastError);
    const ifUnsent = timeoutError(`the message could not be sent within ${this.#timeoutMs} ms`, this.#lastError);
    if (this.#outbox.failOverdue(this.#clock, ifSent, ifUnsent)) {
      this.#stream?.connection.retire();
      this.#stream?.end();
    }
    this.#progress.notify();
  }

  /** A service may never flush, so the failures that nobody reads are logged too. */
  #warnOfUnread(): void {
    const { failures } = this.#outbox;
    if (failures.unread <= (failures.logged ?? 0)) return;

    failures.logged = failures.unread;
    this.brokers.logger.warn(`${failures.count} of the messages for ${this.topic} failed; the last: ${failures.last}`);
  }
}
