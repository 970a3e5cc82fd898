// Transactional producers.

import type Long from "long";
import { AbortedError, FencedError, OutcomeUnknownError, WeirError } from "./errors";
import type * as v1 from "./generated";
import { type Data, type MessageOptions, toCopiedFields } from "./message";
import type { Fields } from "./protocol";
import type { Delivery } from "./subscribe/delivery";
import type { Brokers } from "./transport/brokers";

/** The reasons with which a coordinator reports that it has aborted a transaction. */
const CONFLICTS = ["RESERVED", "NOT_LEASED", "ALREADY_ACKNOWLEDGED"];

export interface CommitOptions {
  /** Waits until readers can see the messages, and not only until the decision is stored. */
  waitApplied?: boolean;
}

/** Copies messages, and groups them by topic. */
export class Publishes {
  readonly #topics = new Map<string, Fields<v1.Message>[]>();

  add(topic: string, value: Data, options: MessageOptions): void {
    const messages = this.#topics.get(topic) ?? [];
    messages.push(toCopiedFields(value, options));
    this.#topics.set(topic, messages);
  }

  toFields(): Fields<v1.TransactionPublish>[] {
    return [...this.#topics].map(([topic, messages]) => ({ topic, messages }));
  }
}

/** Messages and acknowledgements that take effect together. Nothing is sent before the commit, so it needs no abort. */
export class Transaction {
  readonly #publishes = new Publishes();
  readonly #acks = new Set<Delivery>();
  #hasEnded = false;

  /** @internal */
  constructor(private readonly send: (request: Fields<v1.CommitRequest>) => Promise<void>) {}

  /** Adds a message. One without a key accompanies the first message of its topic. */
  publish(topic: string, value: Data, options: MessageOptions = {}): this {
    this.#checkOpen();
    this.#publishes.add(topic, value, options);
    return this;
  }

  /** Adds the acknowledgement of a message, which fails if its handler returns before the commit has succeeded. */
  ack(message: Delivery): this {
    this.#checkOpen();
    this.#acks.add(message);
    message.noteCommit("the handler has returned before its transaction was committed; await commit()");
    return this;
  }

  /** Rejects with AbortedError, OutcomeUnknownError or FencedError. */
  async commit({ waitApplied }: CommitOptions = {}): Promise<void> {
    this.#checkOpen();
    this.#hasEnded = true;

    const messages = [...this.#acks];
    const acks = [...new Set(messages.map((message) => message.subscription))].map((subscription) => ({
      subscription,
      ackIds: messages.filter((message) => message.subscription === subscription).map((message) => message.ackId),
    }));

    try {
      await this.send({ publishes: this.#publishes.toFields(), acks, waitApplied });
    } catch (error) {
      for (const message of messages) message.noteCommit(error);
      throw error;
    }
    for (const message of messages) message.noteCommit();
  }

  #checkOpen(): void {
    if (this.#hasEnded) throw new Error("the transaction has ended; begin another one");
  }
}

/** Commits one transaction after the other. Concurrent handlers may share it. */
export class TransactionalProducer {
  #sequence = 0;
  #lastCommit: Promise<void> = Promise.resolve();

  /** @internal */
  constructor(
    private readonly brokers: Brokers,
    private readonly transactionalId: string,
    private readonly epoch: Long,
    private readonly timeoutMs: number,
  ) {}

  begin(): Transaction {
    return new Transaction((content) => {
      const commit = () => this.#commit(content);
      this.#lastCommit = this.#lastCommit.then(commit, commit);
      return this.#lastCommit;
    });
  }

  async #commit(content: Fields<v1.CommitRequest>): Promise<void> {
    const request = {
      ...content,
      transactionalId: this.transactionalId,
      epoch: this.epoch,
      sequence: ++this.#sequence,
    };
    let attempts = 0;
    try {
      await this.brokers.repeat(this.timeoutMs, (call) => {
        attempts++;
        return call("Transactions.Commit", request);
      });
    } catch (error) {
      throw error instanceof WeirError ? commitError(error, attempts > 1) : error;
    }
  }
}

function commitError({ code, reason, detail, isTransient }: WeirError, wasRepeated: boolean): WeirError {
  if (reason === "FENCED" || reason === "TXN_ID_EXPIRED") return new FencedError(code, reason, detail);

  // Any refusal but a conflict, such as that of a grant, says nothing about an earlier attempt.
  const isUncertain = wasRepeated || isTransient || code === "INTERNAL" || code === "DATA_LOSS" || reason === "CLOSED";
  const Outcome = isUncertain && !CONFLICTS.includes(reason) ? OutcomeUnknownError : AbortedError;
  return new Outcome(code, reason, detail);
}
