// Keeps the leases of one stream, and decides whether a prefetched copy may start.

import type * as v1 from "../generated";
import type { Brokers } from "../transport/brokers";
import { oncePerTurn } from "../waiting";
import { Doubts } from "./doubts";
import { type Admission, Lease, type LeaseOwner, type Nack, type Settlement } from "./lease";
import { Reporter } from "./reporter";
import type { Stalls } from "./stalls";

/** An extension must last for several ticks. */
const EXTENSION_MS_MIN = 1_000;
/** For brokers of version 0.1.0, which do not report the subscription's deadline. */
const DEADLINE_MS_DEFAULT = 30_000;
/** A stall may delay both the answer to an extension and the next extension. */
const STALLS_PER_EXTENSION = 6;
const RETRY_DELAY_MS_MIN = 100;
const RETRY_DELAY_MS_MAX = 10_000;
const START_REPORTS_MAX = 4;
const SUSPECTS_MAX = 10_000;

interface Listener {
  /** `admit` may now decide differently. */
  onChange(): void;
  onError(error: unknown): void;
  onUnanswered(change: number): void;
}

export class Leases implements LeaseOwner {
  /** The messages that are neither settled nor lost, in the order of arrival. */
  readonly #held = new Set<Lease>();
  readonly #doubts = new Doubts();
  readonly #reporter: Reporter;
  /** The lanes and partitions whose waiting messages need a check before another starts, and those being checked. */
  readonly #suspect = new Set<string>();
  readonly #checking = new Set<string>();
  readonly #started: Lease[] = [];
  readonly #toConfirm: Lease[] = [];
  readonly #reportSoon = oncePerTurn(() => void this.#reportStarts());
  readonly #confirmSoon = oncePerTurn(() => void this.#confirmStarts());
  #startReports = 0;
  #terms: v1.DeliveryTerms | null = null;
  #deadlineMs = DEADLINE_MS_DEFAULT;
  #arrivals = 0;
  #lastTick = performance.now();
  /** A response may have waited in the socket while the event loop was blocked, so it counts from the tick before last. */
  #arrivalTime = this.#lastTick;

  constructor(
    brokers: Brokers,
    subscription: string,
    private readonly stalls: Stalls,
    private readonly listener: Listener,
  ) {
    this.#reporter = new Reporter(brokers, subscription, {
      onExpired: (lease) => this.#lose(lease),
      onUnanswered: listener.onUnanswered,
      onError: (error) => {
        this.end();
        listener.onError(error);
      },
    });
  }

  receive({ messages, terms, ackDeadlineMs }: v1.ReceiveResponse): Lease[] {
    if (messages.length === 0) return [];

    this.#terms = terms;
    this.#deadlineMs = ackDeadlineMs.toNumber() || DEADLINE_MS_DEFAULT;
    if (terms) this.#doubts.mode = terms.mode;

    return messages.map((message) => {
      const lease = new Lease(this, message, this.#arrivals++, this.#arrivalTime, this.#deadlineMs);
      if (!terms || terms.confirmStarts) lease.requiredEpoch = 1;
      this.#held.add(lease);
      return lease;
    });
  }

  /** Decides about a message for which a worker is free, and asks the broker if it cannot. */
  admit(lease: Lease, now: number): Admission {
    if (lease.isLost) return "skip";

    const doubt = this.#doubts.of(lease);
    if (lease.isConfirming || doubt?.unanswered || this.#awaitsCheck(lease)) return "wait";

    const isProven = lease.confirmedEpoch >= Math.max(lease.requiredEpoch, doubt?.epoch ?? 0);
    if (isProven && lease.age(now + this.stalls.longestMs) <= 2 / 3) return "start";

    lease.isConfirming = true;
    lease.isStartReported = true;
    this.#toConfirm.push(lease);
    this.#confirmSoon();
    return "wait";
  }

  /** Reports the start in the next turn of the event loop, unless the message is settled by then. */
  reportStart(lease: Lease): void {
    if (lease.isStartReported || lease.isSettled) return;

    this.#started.push(lease);
    this.#reportSoon();
  }

  settle(lease: Lease, settlement: Settlement): void {
    lease.isSettled = true;
    this.#held.delete(lease);

    if (settlement === "ack") this.#reporter.ack(lease);
    else if (settlement !== "committed" && !lease.isLost) this.#fail(lease, settlement);
  }

  /** Returns the messages whose start was reported although no handler got them, so that they cost no attempt. */
  releaseUnstarted(): void {
    for (const lease of this.#held) {
      if (lease.isWaiting && lease.isStartReported) this.settle(lease, { uncounted: true });
    }
  }

  tick(now: number): void {
    this.#arrivalTime = this.#lastTick;
    this.#lastTick = now;

    const afterStall = now + this.stalls.longestMs;
    const due = [...this.#held].filter(
      (lease) => lease.age(afterStall) >= 1 / 3 && !lease.isExtending && !lease.isConfirming,
    );
    if (due.length === 0) return;

    const started = due.filter((lease) => !lease.isWaiting);
    const waiting = due.filter((lease) => lease.isWaiting);
    void this.#extend(started, false);
    if (this.#terms) void this.#extend(waiting, true);
    else this.#dropExpired(waiting, now);
  }

  end(): void {
    for (const lease of this.#held) lease.isLost = true;
    this.#held.clear();
    this.listener.onChange();
  }

  /** Older brokers cannot extend a waiting message. Asking about each expired copy could outlast its replacement. */
  #dropExpired(waiting: Lease[], now: number): void {
    for (const lease of waiting) {
      if (lease.age(now - EXTENSION_MS_MIN) > 1 && !lease.isStartReported) this.#lose(lease);
    }
  }

  #fail(lease: Lease, nack: Nack): void {
    const doubt = this.#doubts.raise(lease);
    if (doubt) doubt.unanswered++;

    const onAnswer = () => {
      if (!doubt) return;
      doubt.unanswered--;
      this.#distrust(lease, this.#doubts.lane(lease));
    };
    this.#reporter.nack({ lease, nack: { ...nack, delayMs: nack.delayMs ?? this.#retryDelay(lease, nack) }, onAnswer });
  }

  #retryDelay(lease: Lease, nack: Nack): number | undefined {
    if (nack.uncounted || nack.reject !== undefined || this.#terms?.hasBackoff !== false) return undefined;
    return Math.min(RETRY_DELAY_MS_MIN * 2 ** (lease.received.deliveryAttempt - 1), RETRY_DELAY_MS_MAX);
  }

  #lose(lease: Lease): void {
    if (lease.isLost) return;

    lease.isLost = true;
    this.#held.delete(lease);

    // The check of a lane expects stale copies. Any other may mean that its whole partition has moved.
    const lane = this.#doubts.lane(lease);
    this.#distrust(lease, this.#checking.has(lane) ? lane : lease.partition);
  }

  #distrust(lease: Lease, scope: string): void {
    this.#doubts.raise(lease);
    // The key of a lane may never return. A forgotten lane remains in doubt, so its starts are still confirmed.
    if (this.#terms && (scope === lease.partition || this.#suspect.size < SUSPECTS_MAX)) this.#suspect.add(scope);
    this.listener.onChange();
  }

  #awaitsCheck(lease: Lease): boolean {
    if (this.#suspect.size === 0 && this.#checking.size === 0) return false;

    return this.#scopes(lease).some((scope) => {
      if (!this.#checking.has(scope) && this.#suspect.delete(scope)) void this.#check(scope);
      return this.#checking.has(scope);
    });
  }

  #scopes(lease: Lease): string[] {
    return [lease.partition, this.#doubts.lane(lease)];
  }

  /** Finds all stale copies of a lane or a partition with one extension. */
  async #check(scope: string): Promise<void> {
    const waiting = [...this.#held].filter((lease) => lease.isWaiting && this.#scopes(lease).includes(scope));
    this.#checking.add(scope);
    await this.#extend(waiting, true);

    // The copies that this check has found stale need no second one. Their lanes remain in doubt.
    this.#suspect.delete(scope);
    this.#checking.delete(scope);
    this.listener.onChange();
  }

  async #reportStarts(): Promise<void> {
    if (this.#startReports >= START_REPORTS_MAX) return;

    const unsettled = this.#started.splice(0).filter((lease) => !lease.isSettled && !lease.isLost);
    if (unsettled.length === 0) return;

    this.#startReports++;
    await this.#extend(unsettled, false);
    this.#startReports--;
    this.#reportSoon();
  }

  async #confirmStarts(): Promise<void> {
    const { epoch } = this.#doubts;
    const leases = this.#toConfirm.splice(0).filter((lease) => !lease.isLost);
    await this.#extend(leases, false);

    for (const lease of leases.filter((lease) => !lease.isLost)) {
      lease.isConfirming = false;
      lease.confirmedEpoch = epoch;
      this.#doubts.resolve(lease, this.#held);
    }
    this.listener.onChange();
  }

  async #extend(leases: Lease[], unstarted: boolean): Promise<void> {
    const sentAt = performance.now();
    const durationMs = Math.max(this.#deadlineMs, EXTENSION_MS_MIN, STALLS_PER_EXTENSION * this.stalls.longestMs);
    for (const lease of leases) lease.isExtending = true;

    await this.#reporter.extend(leases, durationMs, unstarted);
    for (const lease of leases) {
      lease.isExtending = false;
      lease.extendedAt = Math.max(lease.extendedAt, sentAt);
      lease.durationMs = durationMs;
    }
  }
}
