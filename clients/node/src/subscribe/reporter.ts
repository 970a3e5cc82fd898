// Sends the extensions and settlements of one stream in batches.

import { fromResponse, type WeirError } from "../errors";
import type { RequestOf } from "../protocol";
import type { Brokers } from "../transport/brokers";
import { oncePerTurn } from "../waiting";
import type { Lease, Nack } from "./lease";

const IDS_MAX = 1_000;
/** A longer failure has probably ended the leases. */
const REPEAT_MS = 10_000;
const TURNS_MAX = 4;
/** Failures with different errors need a call each. */
const NACK_CALLS_MAX = 16;

type IdsMethod = "Subscriber.AcknowledgeIds" | "Subscriber.NackIds" | "Subscriber.ExtendIds";

interface Failure {
  lease: Lease;
  nack: Nack;
  onAnswer(): void;
}

interface Listener {
  onExpired(lease: Lease): void;
  /** The stream must end, so that no later message overtakes the one that was not settled. */
  onError(error: unknown): void;
  /** The number of settlements without an answer has changed. */
  onUnanswered(change: number): void;
}

export class Reporter {
  readonly #acks: Lease[] = [];
  readonly #failures: Failure[] = [];
  readonly #acksInFlight = new Set<Promise<unknown>>();
  readonly #sendSoon = oncePerTurn(() => void this.#turn());
  #turns = 0;
  #hasFailed = false;

  constructor(
    private readonly brokers: Brokers,
    private readonly subscription: string,
    private readonly listener: Listener,
  ) {}

  ack(lease: Lease): void {
    this.#acks.push(lease);
    this.listener.onUnanswered(1);
    this.#sendSoon();
  }

  nack(failure: Failure): void {
    this.#failures.push(failure);
    this.listener.onUnanswered(1);
    this.#sendSoon();
  }

  async extend(leases: Lease[], deadlineMs: number, unstarted: boolean): Promise<void> {
    await this.#send("Subscriber.ExtendIds", { deadlineMs, unstarted }, leases);
  }

  async #turn(): Promise<void> {
    const count = this.#acks.length + this.#failures.length;
    if (count === 0 || this.#turns >= TURNS_MAX) return;

    this.#turns++;
    const failures = this.#failures.splice(0);
    const acks = this.#sendAcks(this.#acks.splice(0));
    this.#acksInFlight.add(acks);
    // A failure ends the later leases of its lane, so messages that are handled already would be redelivered.
    await Promise.all(failures.length > 0 ? this.#acksInFlight : [acks]);
    this.#acksInFlight.delete(acks);
    await this.#sendFailures(failures);

    this.#turns--;
    this.listener.onUnanswered(-count);
    this.#sendSoon();
  }

  async #sendAcks(leases: Lease[]): Promise<void> {
    const expired = await this.#send("Subscriber.AcknowledgeIds", {}, leases);
    if (expired.length === 0) return;

    this.brokers.logger.warn(
      `the lease has ended for ${expired.length} of the handled messages of ${this.subscription}; they may be redelivered`,
    );
  }

  async #sendFailures(failures: Failure[]): Promise<void> {
    const groups = new Map<string, { nack: Nack; members: Failure[] }>();
    for (const failure of failures) {
      const name = JSON.stringify(failure.nack);
      const group = groups.get(name) ?? { nack: failure.nack, members: [] };
      group.members.push(failure);
      groups.set(name, group);
    }

    for (const calls of chunks([...groups.values()], NACK_CALLS_MAX)) {
      if (this.#hasFailed) return; // the end of the stream has returned the messages
      await Promise.all(calls.map(({ nack, members }) => this.#sendNack(nack, members)));
    }
  }

  async #sendNack(nack: Nack, failures: Failure[]): Promise<void> {
    const leases = failures.map(({ lease }) => lease);
    await this.#send("Subscriber.NackIds", nack, leases);
    for (const failure of failures) failure.onAnswer();
  }

  /** Returns the messages whose leases had ended. The listener learns of them, and of any error. */
  async #send<M extends IdsMethod>(method: M, fields: RequestOf<M>, leases: Lease[]): Promise<Lease[]> {
    const calls = chunks(leases, IDS_MAX).map((chunk) =>
      this.#repeat(method, fields, chunk).catch((error) => {
        this.#hasFailed = true;
        this.listener.onError(error);
        return [];
      }),
    );
    return (await Promise.all(calls)).flat();
  }

  #repeat(method: IdsMethod, fields: RequestOf<IdsMethod>, leases: Lease[]): Promise<Lease[]> {
    const expired: Lease[] = [];
    let remaining = leases;

    return this.brokers.repeat(REPEAT_MS, async (call) => {
      const sent = remaining;
      const ackIds = sent.map((lease) => lease.received.ackId);
      const { failures } = await call(method, { ...fields, subscription: this.subscription, ackIds });

      let transient: WeirError | undefined;
      remaining = [];
      for (const { index, error } of failures) {
        const lease = sent[index] as Lease;
        if (error?.reason === "ACK_ID_EXPIRED") {
          const wasOvertaken = method === "Subscriber.ExtendIds" && lease.isSettled;
          if (!wasOvertaken) this.listener.onExpired(lease);
          expired.push(lease);
          continue;
        }

        transient = fromResponse(error);
        if (!transient.isTransient) throw transient;
        remaining.push(lease);
      }
      if (transient) throw transient;
      return expired;
    });
  }
}

function chunks<T>(items: T[], size: number): T[][] {
  return Array.from({ length: Math.ceil(items.length / size) }, (_, index) =>
    items.slice(index * size, (index + 1) * size),
  );
}
