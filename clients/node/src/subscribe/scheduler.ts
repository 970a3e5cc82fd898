// Starts messages in their order of arrival, within the concurrency, and one at a time for each key.

import { AsyncResource } from "node:async_hooks";
import { Queue } from "../queue";
import { oncePerTurn, TimeSlice } from "../waiting";
import type { Lease } from "./lease";

/** It outlasts the streams, because running handlers do. */
export class Scheduler {
  /** The messages that handlers run with or keep. */
  readonly active = new Set<Lease>();
  running = 0;
  isStopped = false;
  /** Handlers do not inherit the async context, and so the trace, of whoever has made room for them. */
  readonly dispatchSoon = oncePerTurn(AsyncResource.bind(() => this.dispatch()));
  readonly #arrived = new Queue<Lease>();
  /** The keys that a message holds, each with the messages that wait for it. */
  readonly #keys = new Map<string, Queue<Lease> | null>();
  /** Messages that have waited for their key, and hold it now. They are older than those in `arrived`. */
  readonly #unblocked = new Queue<Lease>();
  /** Messages that hold their key and a worker, and wait for the broker. */
  readonly #starting = new Queue<Lease>();
  readonly #slice = new TimeSlice();

  constructor(
    readonly concurrency: number,
    private readonly run: (lease: Lease) => void,
  ) {}

  add(leases: Lease[]): void {
    for (const lease of leases) this.#arrived.push(lease);
    this.dispatch();
  }

  dispatch(): void {
    while (!this.isStopped && this.running < this.concurrency) {
      const lease = this.#starting.peek() ?? this.#reserveWorker();
      if (!lease) return;

      const now = performance.now();
      if (this.#slice.isOver(now)) {
        this.dispatchSoon();
        return;
      }

      const admission = lease.owner.admit(lease, now);
      if (admission === "wait") {
        this.#prepareOthers(now);
        return;
      }

      this.#starting.shift();
      if (admission === "start") this.#start(lease, now);
      else this.#releaseKey(lease);
    }
  }

  releaseWorker(lease: Lease): void {
    lease.isRunning = false;
    this.running--;
  }

  /** Frees the key of a message whose handler has returned. */
  finish(lease: Lease): void {
    if (this.active.delete(lease)) this.#releaseKey(lease);
  }

  /** Frees the memory of stale copies, which would pile up behind a slow handler. */
  dropLost(): void {
    for (const queue of [this.#arrived, ...this.#keys.values()]) queue?.retain((lease) => !lease.isLost);
  }

  #start(lease: Lease, now: number): void {
    lease.startedAt = now;
    lease.isRunning = true;
    this.running++;
    this.active.add(lease);

    this.run(lease);
    lease.owner.reportStart(lease);
  }

  /** Lets one call confirm the starts for all free workers. */
  #prepareOthers(now: number): void {
    while (this.running + this.#starting.length < this.concurrency) {
      if (!this.#reserveWorker()) break;
    }
    for (const lease of this.#starting.toArray()) lease.owner.admit(lease, now);
  }

  #reserveWorker(): Lease | undefined {
    const lease = this.#unblocked.shift() ?? this.#nextWithFreeKey();
    if (lease) this.#starting.push(lease);
    return lease;
  }

  #nextWithFreeKey(): Lease | undefined {
    for (let lease = this.#arrived.shift(); lease; lease = this.#arrived.shift()) {
      if (lease.isLost) continue;
      if (lease.key === undefined) return lease;
      if (!this.#keys.has(lease.key)) {
        this.#keys.set(lease.key, null);
        return lease;
      }

      const blocked = this.#keys.get(lease.key) ?? new Queue<Lease>();
      blocked.push(lease);
      this.#keys.set(lease.key, blocked);
    }
    return undefined;
  }

  #releaseKey({ key }: Lease): void {
    if (key === undefined) return;

    const next = this.#keys.get(key)?.shift();
    if (next) this.#unblocked.push(next);
    else this.#keys.delete(key);
  }
}
