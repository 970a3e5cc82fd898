// A message as its handler sees it.

import { inspect } from "node:util";
import { isNativeError } from "node:util/types";
import { milliseconds } from "../checks";
import { StoredMessage } from "../message";
import type { Lease, Settlement } from "./lease";

const DELAY_MS_MAX = 86_400_000;
const DETAIL_BYTES_MAX = 255;
// A chain of causes may be a cycle.
const CAUSES_MAX = 8;

export interface NackOptions {
  /** Why the delivery has failed. After the last attempt, its text is in the dead letter. */
  error?: unknown;
  /** Delay of the redelivery, at most one day. Default: the backoff. */
  delayMs?: number;
}

interface Source {
  readonly subscription: string;
  settle(lease: Lease, settlement: Settlement): void;
}

function textOf(error: unknown, causesMax: number): string {
  if (!isNativeError(error)) return typeof error === "string" ? error : inspect(error);

  const text = `${error.message || error.name}`;
  const cause = error.cause === undefined || causesMax === 0 ? "" : textOf(error.cause, causesMax - 1);
  return text.includes(cause) ? text : `${text}: ${cause}`;
}

/** Returns the text of whatever was thrown, with its causes, shortened at a character boundary. */
export function detailOf(error: unknown): string {
  const text = textOf(error, CAUSES_MAX);
  const { read } = new TextEncoder().encodeInto(text, new Uint8Array(DETAIL_BYTES_MAX));
  return Buffer.from(text.slice(0, read)).toString(); // replaces lone surrogates, which Protobuf forbids
}

/** A message of a subscription. Only its first settlement counts, and is sent in the background. */
export class Delivery extends StoredMessage {
  /** 1 plus the number of failed deliveries. */
  readonly attempt: number;
  readonly #lease: Lease;
  readonly #source: Source;

  /** @internal */
  constructor(lease: Lease, source: Source) {
    super(lease.received);
    this.attempt = lease.received.deliveryAttempt;
    this.#lease = lease;
    this.#source = source;
  }

  get subscription(): string {
    return this.#source.subscription;
  }

  /** The full name of the topic, if the subscription reads several. */
  get topic(): string | undefined {
    return this.#lease.received.topic || undefined;
  }

  /** @internal */
  get ackId(): string {
    return this.#lease.received.ackId;
  }

  /** Leaves the message unsettled when the handler returns. Call `ack`, `nack` or `reject` later. */
  keep(): void {
    this.#lease.isKept = true;
  }

  ack(): void {
    this.#source.settle(this.#lease, "ack");
  }

  /** Counts a failed delivery, and has the message redelivered. */
  nack({ error = "", delayMs }: NackOptions = {}): void {
    this.#source.settle(this.#lease, {
      error: detailOf(error),
      delayMs: milliseconds("delayMs", delayMs, 0, DELAY_MS_MAX),
    });
  }

  /** Moves the message to the dead-letter topic now, or drops it if the subscription has none. */
  reject(reason: string): void {
    this.#source.settle(this.#lease, { reject: detailOf(reason) });
  }

  /** @internal */
  noteCommit(error?: unknown): void {
    this.#lease.commitError = error;
    if (!error) this.#source.settle(this.#lease, "committed");
  }
}
