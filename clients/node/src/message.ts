// Messages as programs write and read them.

import { isUint8Array } from "node:util/types";
import { milliseconds } from "./checks";
import type * as v1 from "./generated";
import { type Fields, toBigInt } from "./protocol";
import { addTrace } from "./trace";

/** Text is encoded as UTF-8. A message with the value `null` is a tombstone. */
export type Data = string | Uint8Array | null;

export interface MessageOptions {
  /** Selects the partition, so that messages with the same key keep their order. */
  key?: Data;
  /** An object, or pairs if names repeat. Headers whose value is `undefined` are omitted. */
  headers?: Record<string, Data | undefined> | Iterable<readonly [string, Data]>;
  /** Time of the event. Default: the current time. */
  timestamp?: Date;
}

export interface DelayOptions {
  /** Publishes the message only after this delay. */
  delayMs?: number;
  /** Publishes the message only at this time. */
  deliverAt?: Date;
}

/** Where a message is stored. That of a delayed message is only for `Client.cancelDelayed`. */
export interface Position {
  partition: number;
  offset: bigint;
}

function bytesOf(subject: string, data: Data): Uint8Array | null {
  if (typeof data === "string") return Buffer.from(data);
  if (data === null || isUint8Array(data)) return data;
  throw new TypeError(
    `the ${subject} has the type ${typeof data}; pass a string or a Buffer, for example from JSON.stringify`,
  );
}

function deliveryTime({ delayMs, deliverAt }: DelayOptions): number | undefined {
  if (deliverAt && delayMs !== undefined) throw new TypeError("set either delayMs or deliverAt");

  const delay = milliseconds("delayMs", delayMs);
  return delay ? Date.now() + delay : milliseconds("deliverAt", deliverAt?.getTime());
}

function headerPairs(headers: MessageOptions["headers"]): (readonly [string, Data])[] {
  if (!headers) return [];
  if (Symbol.iterator in headers) return [...headers];
  return Object.entries(headers).filter((pair): pair is [string, Data] => pair[1] !== undefined);
}

/** The result shares the caller's buffers, so encode or copy it before the caller continues. */
export function toFields(value: Data, options: MessageOptions & DelayOptions): Fields<v1.Message> {
  const headers = headerPairs(options.headers).map(([name, data]) => ({
    name,
    value: bytesOf(`header ${name}`, data),
  }));
  addTrace(headers);

  return {
    key: bytesOf("key", options.key ?? null),
    value: bytesOf("value", value),
    headers,
    timestampMs: milliseconds("timestamp", options.timestamp?.getTime(), Number.MIN_SAFE_INTEGER),
    deliverAtMs: deliveryTime(options),
  };
}

/** As `toFields`, for a message that is encoded later. */
export function toCopiedFields(value: Data, options: MessageOptions & DelayOptions): Fields<v1.Message> {
  const copy = (bytes?: Uint8Array | null) => bytes && Buffer.from(bytes);
  const fields = toFields(value, options);
  const headers = fields.headers?.map((header) => ({ name: header.name, value: copy(header.value) }));
  return { ...fields, key: copy(fields.key), value: copy(fields.value), headers };
}

/** A received message. */
export class Message {
  readonly key: Buffer | null;
  /** It is `null` in a tombstone. */
  readonly value: Buffer | null;
  readonly #fields: v1.Message | null;

  /** @internal */
  constructor(fields: v1.Message | null) {
    this.key = fields?.key ?? null;
    this.value = fields?.value ?? null;
    this.#fields = fields;
  }

  /** All headers in order. Names may repeat. */
  get headers(): [string, Buffer | null][] {
    return this.#fields?.headers.map(({ name, value }) => [name, value]) ?? [];
  }

  /** Time of the event. */
  get timestamp(): Date | undefined {
    const time = this.#fields?.timestampMs;
    return time ? new Date(time.toNumber()) : undefined;
  }

  /** Returns the last header with this name, as text. */
  header(name: string): string | undefined {
    return this.#fields?.headers.findLast((header) => header.name === name)?.value?.toString();
  }

  /** Returns the value as text. That of a tombstone is empty. */
  text(): string {
    return this.value?.toString() ?? "";
  }

  /** Parses the value as JSON. The type is not checked. */
  json<T = unknown>(): T {
    return JSON.parse(this.text());
  }
}

/** A message of a topic. */
export class StoredMessage extends Message implements Position {
  readonly partition: number;
  readonly offset: bigint;

  /** @internal */
  constructor(received: v1.ReceivedMessage) {
    super(received.message);
    this.partition = received.partition;
    this.offset = toBigInt(received.offset);
  }
}
