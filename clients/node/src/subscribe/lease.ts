// What the library knows about one delivered message.

import type * as v1 from "../generated";
import type { Fields } from "../protocol";

/** Why and how a message is returned. */
export type Nack = Fields<Pick<v1.NackIdsRequest, "delayMs" | "uncounted" | "reject" | "error">>;

/** A transaction has acknowledged a `committed` message already. */
export type Settlement = "ack" | "committed" | Nack;

export type Admission = "start" | "wait" | "skip";

/** Keeps the leases of the stream that has delivered a message. */
export interface LeaseOwner {
  admit(lease: Lease, now: number): Admission;
  reportStart(lease: Lease): void;
  settle(lease: Lease, settlement: Settlement): void;
}

/** Times are those of `performance.now`. */
export class Lease {
  /** Messages with the same topic and key never run together. */
  readonly key: string | undefined;
  /** The lease or its stream has ended. */
  isLost = false;
  isRunning = false;
  isKept = false;
  isSettled = false;
  /** The handler has exceeded the longest lease. */
  isOverdue = false;
  /** When the handler got the message. */
  startedAt: number | undefined;
  isExtending = false;
  isConfirming = false;
  /** The start was reported ahead of the handler, so the broker may count the delivery as an attempt. */
  isStartReported = false;
  /** The epoch of `Doubts` from which on the start must have been confirmed; 0 if it needs no confirmation. */
  requiredEpoch = 0;
  /** The epoch in which the last confirmed start was reported. */
  confirmedEpoch = 0;
  /** The error of a transaction that was to acknowledge the message. */
  commitError: unknown;

  constructor(
    readonly owner: LeaseOwner,
    readonly received: v1.ReceivedMessage,
    /** The position in the order of arrival. */
    readonly arrival: number,
    /** The lease lasts for `durationMs` from this time. */
    public extendedAt: number,
    public durationMs: number,
  ) {
    const key = received.message?.key;
    this.key = key ? `${received.topic}\n${key.toString("latin1")}` : undefined;
  }

  get partition(): string {
    return `${this.received.topic}\n${this.received.partition}`;
  }

  get isWaiting(): boolean {
    return this.startedAt === undefined;
  }

  /** Returns the share of the lease that has passed. */
  age(now: number): number {
    return (now - this.extendedAt) / this.durationMs;
  }
}
