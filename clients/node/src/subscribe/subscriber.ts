// Passes the messages of a subscription to a handler, through failures of its stream and until it is stopped.

import { randomBytes } from "node:crypto";
import { inspect } from "node:util";
import { isGeneratorObject } from "node:util/types";
import { integer, milliseconds } from "../checks";
import { FencedError, isTransient } from "../errors";
import type { RequestOf } from "../protocol";
import type { Brokers } from "../transport/brokers";
import { Stream } from "../transport/stream";
import { Backoff, Condition, onAbort, watchdog } from "../waiting";
import { Delivery, detailOf } from "./delivery";
import type { Lease, Settlement } from "./lease";
import { Leases } from "./leases";
import { Scheduler } from "./scheduler";
import { Stalls } from "./stalls";

const TICK_MS = 100;
const SILENCE_MS = 5_000;
const KEPT_GRACE_MS = 10_000;
const PREFETCH_MIN = 32;
const PREFETCH_GROWS_TO = 10_000;
const PREFETCH_MAX = 100_000;

/** Its message is acknowledged when it returns or its promise resolves, and redelivered after an error. */
export type Handler = (message: Delivery) => unknown;

export interface SubscribeOptions {
  /** The number of handlers that run at once. Messages with the same key never do. Default: 1. */
  concurrency?: number;
  /** The number of unsettled messages that the consumer holds. By default it follows the handlers' speed. */
  prefetch?: number;
  /** Time after which a running or kept message is returned, with all others of the consumer. Default: one hour. */
  leaseMaxMs?: number;
  /** Stops the subscriber, which first lets its running handlers finish. */
  signal?: AbortSignal;
}

export class Subscriber {
  readonly #request: RequestOf<"Subscriber.Receive">;
  readonly #leaseMaxMs: number;
  readonly #scheduler: Scheduler;
  readonly #stopping = new AbortController();
  readonly #progress = new Condition();
  readonly #backoff = new Backoff();
  readonly #stalls = new Stalls(performance.now());
  #stream: Stream<"Subscriber.Receive"> | undefined;
  #leases: Leases | undefined;
  #unanswered = 0;
  #fatalError: unknown;

  constructor(
    private readonly brokers: Brokers,
    readonly subscription: string,
    private readonly handler: Handler,
    options: SubscribeOptions,
  ) {
    if (typeof handler !== "function") throw new TypeError("the handler is not a function");

    const concurrency = integer("concurrency", options.concurrency ?? 1, 1, PREFETCH_MAX / 2);
    const prefetch = integer("prefetch", options.prefetch, 1, PREFETCH_MAX);
    const outstanding = prefetch ?? Math.max(PREFETCH_MIN, 2 * concurrency);
    this.#leaseMaxMs = milliseconds("leaseMaxMs", options.leaseMaxMs ?? 3_600_000, 1);
    this.#scheduler = new Scheduler(concurrency, (lease) => this.#handle(lease));
    this.#request = {
      subscription,
      // With the same name, a new stream replaces one whose end the broker has not noticed.
      consumer: `${brokers.settings.name}-${randomBytes(8).toString("hex")}`,
      maxOutstandingMessages: outstanding,
      outstandingGrowsTo: prefetch ? 0 : Math.max(PREFETCH_GROWS_TO, outstanding),
      confirmsStarts: true,
      keepAliveMs: 1_000,
    };
  }

  async run(signal: AbortSignal): Promise<void> {
    const unlisten = onAbort(signal, () => this.#stop());
    const ticker = setInterval(() => this.#tick(), TICK_MS);
    const receiving = this.#receive();

    await this.#progress.until(() => this.#scheduler.isStopped);
    await this.#drain();
    this.#stream?.end();
    await receiving;

    clearInterval(ticker);
    unlisten();
    if (this.#fatalError) throw this.#fatalError;
  }

  settle(lease: Lease, settlement: Settlement): void {
    if (lease.isSettled) return;

    lease.owner.settle(lease, settlement);
    if (!lease.isRunning) this.#finishKept(lease);
  }

  #stop(error?: unknown): void {
    this.#fatalError ??= error;
    this.#scheduler.isStopped = true;
    this.#stopping.abort();
    this.#progress.notify();
  }

  async #drain(): Promise<void> {
    const scheduler = this.#scheduler;
    await this.#progress.until(() => scheduler.running === 0);

    const unwatch = watchdog(KEPT_GRACE_MS, () => {
      for (const lease of scheduler.active) this.#finishKept(lease);
    });
    await this.#progress.until(() => scheduler.active.size === 0);
    unwatch();

    this.#leases?.releaseUnstarted();
    await this.#progress.until(() => this.#unanswered === 0);
  }

  async #receive(): Promise<void> {
    while (!this.#scheduler.isStopped) {
      try {
        await this.#useStream();
      } catch (error) {
        if (isTransient(error))
          this.brokers.logger.warn(`the stream of ${this.subscription} has ended: ${error.message}`);
        else this.#stop(error);
      }

      await this.#backoff.pause(this.#stopping.signal);
      // A consumer whose workers are all stuck would only take its messages back.
      await this.#progress.until(() => this.#scheduler.isStopped || !this.#isStuck());
    }
  }

  async #useStream(): Promise<void> {
    const options = { silenceMs: SILENCE_MS, hasHeartbeats: false };
    const stream = new Stream(this.brokers, "Subscriber.Receive", this.#request, options);
    const leases = new Leases(this.brokers, this.subscription, this.#stalls, {
      onChange: this.#scheduler.dispatchSoon,
      onError: (error) => {
        if (stream.hasEnded && !this.brokers.isClosed) {
          this.brokers.logger.warn(`messages of ${this.subscription} may be redelivered: ${error}`);
        }
        stream.end(error);
      },
      onUnanswered: (change) => {
        this.#unanswered += change;
        this.#progress.notify();
      },
    });
    this.#stream = stream;
    this.#leases = leases;

    try {
      for await (const response of stream) {
        if (response.terms) stream.hasHeartbeats = true;
        if (response.messages.length > 0) this.#backoff.reset();
        this.#scheduler.add(leases.receive(response));
      }
    } finally {
      leases.end();
    }
  }

  #handle(lease: Lease): void {
    try {
      const { handler } = this;
      const result = handler(new Delivery(lease, this));
      if (isThenable(result)) void this.#await(lease, result);
      else this.#onReturn(lease, result);
    } catch (error) {
      this.#onError(lease, error);
    }
  }

  async #await(lease: Lease, result: PromiseLike<unknown>): Promise<void> {
    try {
      this.#onReturn(lease, await result);
    } catch (error) {
      this.#onError(lease, error);
    }
    this.#scheduler.dispatch();
  }

  #onReturn(lease: Lease, result: unknown): void {
    if (result !== undefined && isGeneratorObject(result)) {
      this.#abandon(lease, new TypeError("the handler is a generator, whose work is not done; pass an async function"));
    } else if (lease.isKept || lease.isSettled) {
      this.#releaseWorker(lease);
    } else if (lease.commitError) {
      // The handler has caught the error, but an acknowledgement would lose the results of the message.
      this.#onError(lease, lease.commitError);
    } else {
      this.settle(lease, "ack");
      this.#releaseWorker(lease);
    }
  }

  #onError(lease: Lease, error: unknown): void {
    if (error instanceof FencedError) {
      this.#abandon(lease, error);
      return;
    }

    this.settle(lease, { error: detailOf(error) });
    this.#releaseWorker(lease);

    const { offset, partition } = lease.received;
    this.brokers.logger.warn(
      `the handler has failed for offset ${offset} of partition ${partition} of ${this.subscription}: ${inspect(error)}`,
    );
  }

  /** Ends the subscriber after an error that every further message would meet too. */
  #abandon(lease: Lease, error: Error): void {
    this.#stop(error);
    this.settle(lease, { uncounted: true });
    this.#releaseWorker(lease);
  }

  #releaseWorker(lease: Lease): void {
    this.#scheduler.releaseWorker(lease);
    if (lease.isSettled || lease.isOverdue) this.#scheduler.finish(lease);
    this.#progress.notify();
  }

  #finishKept(lease: Lease): void {
    this.#scheduler.finish(lease);
    this.#scheduler.dispatchSoon();
    this.#progress.notify();
  }

  #isStuck(): boolean {
    const { active, concurrency } = this.#scheduler;
    return [...active].filter((lease) => lease.isOverdue).length >= concurrency;
  }

  #tick(): void {
    const now = performance.now();
    this.#stalls.tick(now);
    this.#leases?.tick(now);
    this.#scheduler.dropLost();

    const overdue = [...this.#scheduler.active].filter(
      (lease) => !lease.isOverdue && now - (lease.startedAt ?? now) > this.#leaseMaxMs,
    );
    if (overdue.length === 0) return;

    this.brokers.logger.warn(`the handler of ${this.subscription} takes too long; returning its messages`);
    this.#stream?.end();
    for (const lease of overdue) {
      lease.isOverdue = true;
      if (!lease.isRunning) this.#finishKept(lease);
    }
  }
}

function isThenable(value: unknown): value is PromiseLike<unknown> {
  return typeof (value as PromiseLike<unknown> | undefined)?.then === "function";
}
