// Request and reply. A request is a message of a topic, and its reply goes to an inbox at a broker.

import { randomUUID } from "node:crypto";
import { hasReason, isTransient, timeoutError, WeirError } from "./errors";
import type * as v1 from "./generated";
import { Message } from "./message";
import type { Fields } from "./protocol";
import { type Brokers, SILENCE_MS } from "./transport/brokers";
import { Stream } from "./transport/stream";
import { Backoff, watchdog } from "./waiting";

const REPLY_TO = "weir-reply-to";
const CORRELATION_ID = "weir-correlation-id";
const REPLY_TIMEOUT_MS = 10_000;

interface Waiter {
  resolve(reply: Message): void;
  reject(error: unknown): void;
}

function withHeaders(message: Fields<v1.Message>, added: Record<string, string>): Fields<v1.Message> {
  const kept = message.headers?.filter(({ name = "" }) => !Object.hasOwn(added, name)) ?? [];
  const headers = Object.entries(added).map(([name, text]) => ({ name, value: Buffer.from(text) }));
  return { ...message, headers: [...kept, ...headers] };
}

class Inbox {
  readonly address: Promise<string>;
  readonly #waiters = new Map<string, Waiter>();
  readonly #stream: Stream<"Requester.Inbox">;

  constructor(brokers: Brokers) {
    this.#stream = new Stream(brokers, "Requester.Inbox", {}, { silenceMs: SILENCE_MS, hasHeartbeats: true });
    this.address = new Promise((resolve, reject) => {
      this.#read(resolve).catch((error) => {
        reject(error);
        for (const waiter of this.#waiters.values()) waiter.reject(error);
      });
    });
  }

  /** An inbox has no heartbeats, so it relies on other calls to notice that its broker is frozen. */
  get isUsable(): boolean {
    return !this.#stream.hasEnded && !this.#stream.connection.isRetired;
  }

  expect(id: string, waiter: Waiter): void {
    this.#waiters.set(id, waiter);
  }

  forget(id: string): void {
    this.#waiters.delete(id);
    this.closeIfUnused();
  }

  closeIfUnused(): void {
    if (!this.isUsable && this.#waiters.size === 0) this.#stream.end();
  }

  async #read(announce: (address: string) => void): Promise<never> {
    for await (const { address, message } of this.#stream) {
      this.#stream.hasHeartbeats = false;
      if (address) announce(address);

      const reply = new Message(message);
      this.#waiters.get(reply.header(CORRELATION_ID) ?? "")?.resolve(reply);
    }
    throw new WeirError("UNAVAILABLE", "", "the inbox has closed; the request may have been handled");
  }
}

/** Sends the requests of a client, which share one inbox. */
export class Requester {
  #inbox: Inbox | undefined;

  constructor(private readonly brokers: Brokers) {}

  request(topic: string, message: Fields<v1.Message>, timeoutMs: number): Promise<Message> {
    const id = randomUUID();
    const deadline = performance.now() + timeoutMs;
    const backoff = new Backoff();
    let inbox: Inbox | undefined;
    let lastError: WeirError | undefined;
    let hasEnded = false;
    let unwatch: () => void;

    const send = async (waiter: Waiter) => {
      while (!hasEnded) {
        inbox = this.#currentInbox();
        const address = await inbox.address.catch((error) => {
          if (!isTransient(error)) throw error;
          lastError = error;
        });

        if (address && !hasEnded) {
          inbox.expect(id, waiter);
          const messages = [withHeaders(message, { [REPLY_TO]: address, [CORRELATION_ID]: id })];
          await this.brokers.call(
            "Publisher.Publish",
            { topic, messages, messageId: id },
            Math.max(deadline - performance.now(), 1),
          );
          return;
        }
        await backoff.pause();
      }
    };

    return new Promise<Message>((resolve, reject) => {
      unwatch = watchdog(timeoutMs, () =>
        reject(timeoutError(`no reply from the consumers of ${topic} within ${timeoutMs} ms`, lastError)),
      );
      send({ resolve, reject }).catch(reject);
    }).finally(() => {
      hasEnded = true;
      unwatch();
      inbox?.forget(id);
    });
  }

  #currentInbox(): Inbox {
    if (!this.#inbox?.isUsable) {
      this.#inbox?.closeIfUnused();
      this.#inbox = new Inbox(this.brokers);
    }
    return this.#inbox;
  }
}

export async function reply(brokers: Brokers, request: Message, message: Fields<v1.Message>): Promise<void> {
  const address = request.header(REPLY_TO);
  const id = request.header(CORRELATION_ID);
  if (address === undefined || id === undefined) {
    const missing = address === undefined ? REPLY_TO : CORRELATION_ID;
    throw new WeirError(
      "INVALID_ARGUMENT",
      "NO_REPLY_TO",
      `the message has no header ${missing}, so it does not request a reply`,
    );
  }

  // The id of another client need not be text.
  const [, value] = request.headers.findLast(([name]) => name === CORRELATION_ID) ?? [];
  const headers = [...(message.headers ?? []), { name: CORRELATION_ID, value }];
  try {
    await brokers.call("Requester.Reply", { address, message: { ...message, headers } }, REPLY_TIMEOUT_MS);
  } catch (error) {
    // A requester that has left, or has lost its broker, must not block the responder.
    if (!hasReason(error, "NO_INBOX")) throw error;
  }
}
