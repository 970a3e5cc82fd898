// The client, from which a program reaches everything else.

import { randomUUID } from "node:crypto";
import { createSubscription, createTopic, type SubscriptionOptions, type TopicOptions } from "./admin";
import { integer, type TimeoutOptions, timeoutOf, UINT32_MAX } from "./checks";
import {
  type Data,
  type DelayOptions,
  type Message,
  type MessageOptions,
  type Position,
  type StoredMessage,
  toCopiedFields,
  toFields,
} from "./message";
import { ProducerGroup } from "./producer-group";
import { type RequestOf, type ResponseOf, toBigInt, toOffset, type UnaryMethod } from "./protocol";
import { Publisher, type PublisherOptions } from "./publish/publisher";
import { type ReadOptions, read } from "./read";
import { Requester, reply } from "./requests";
import { type Handler, type SubscribeOptions, Subscriber } from "./subscribe/subscriber";
import { Tasks } from "./tasks";
import { TransactionalProducer } from "./transactions";
import { Brokers, type Call } from "./transport/brokers";
import { type ClientOptions, Settings } from "./transport/settings";

export interface PublishOptions extends MessageOptions, DelayOptions, TimeoutOptions {
  /** A repetition with the same id stores nothing, also after a restart of your program. Default: a random id. */
  messageId?: string;
  /** Default: the partition of the key. */
  partition?: number;
}

/** A client of one cluster. It connects at its first call. A process needs only one. */
export class Client {
  readonly #brokers: Brokers;
  readonly #requester: Requester;
  readonly #tasks = new Tasks();
  readonly #publishers = new Set<Publisher>();
  readonly #publishes = new Set<Promise<unknown>>();
  #closing: Promise<void> | undefined;

  /** Throws if an address or a file cannot be used. */
  constructor(options: ClientOptions = {}) {
    if (typeof options !== "object") throw new TypeError('pass the addresses as { servers: "host:port" }');

    this.#brokers = new Brokers(new Settings(options));
    this.#requester = new Requester(this.#brokers);
  }

  /** Publishes one message in a call of its own, and resolves once it is committed. Concurrent calls have no order. */
  async publish(topic: string, value: Data, options: PublishOptions = {}): Promise<Position> {
    const request = {
      topic,
      partition: integer("partition", options.partition, 0, UINT32_MAX),
      messages: [toFields(value, options)],
      messageId: options.messageId || randomUUID(),
    };
    const call = this.#brokers.call("Publisher.Publish", request, timeoutOf(options));
    this.#publishes.add(call);

    const { partition, baseOffset } = await call.finally(() => this.#publishes.delete(call));
    return { partition, offset: toBigInt(baseOffset) };
  }

  /** Returns a publisher, which sends messages in batches and in order. Keep it for all messages of the topic. */
  publisher(topic: string, options: PublisherOptions = {}): Publisher {
    return new Publisher(this.#brokers, topic, options, this.#publishers);
  }

  /** Cancels a delayed message. Fails with the reason NOT_SCHEDULED if it is published or cancelled already. */
  async cancelDelayed(topic: string, { partition, offset }: Position, options: TimeoutOptions = {}): Promise<void> {
    await this.#brokers.call(
      "Publisher.CancelScheduled",
      { topic, partition, offset: toOffset(offset) },
      timeoutOf(options),
    );
  }

  /**
   * Calls `handler` for each message of a subscription. Resolves after a clean stop, by `close` or by the signal.
   * Transient errors are logged and retried. Others, such as a missing grant, reject the promise.
   */
  subscribe(subscription: string, handler: Handler, options: SubscribeOptions = {}): Promise<void> {
    return this.#tasks.run(options.signal, (stop) =>
      new Subscriber(this.#brokers, subscription, handler, options).run(stop),
    );
  }

  /** Reads a topic, in order within each partition. It acknowledges nothing. */
  read(topic: string, options: ReadOptions = {}): AsyncGenerator<StoredMessage, void> {
    return read(this.#brokers, topic, options);
  }

  /** Publishes a request, and resolves with its first reply. After an error, the request may still be handled. */
  async request(topic: string, value: Data, options: MessageOptions & TimeoutOptions = {}): Promise<Message> {
    return this.#requester.request(topic, toCopiedFields(value, options), timeoutOf(options));
  }

  /** Replies to a request. It also succeeds if the requester has left. */
  async reply(request: Message, value: Data, options: MessageOptions = {}): Promise<void> {
    await reply(this.#brokers, request, toFields(value, options));
  }

  /** Starts a producer of transactions, and fences the earlier ones with this id. The timeout also applies to commits. */
  async transactional(transactionalId: string, options: TimeoutOptions = {}): Promise<TransactionalProducer> {
    const timeoutMs = timeoutOf(options);
    // The call does not leave a silent broker, which could thaw and fence this producer.
    const init = (call: Call) => call("Transactions.InitTransactions", { transactionalId });
    const { epoch } = await this.#brokers.repeat(timeoutMs, init, timeoutMs);
    return new TransactionalProducer(this.#brokers, transactionalId, epoch, timeoutMs);
  }

  /** Returns a member of a producer group, which publishes half messages. */
  producerGroup(name: string, options: TimeoutOptions = {}): ProducerGroup {
    return new ProducerGroup(this.#brokers, this.#tasks, name, timeoutOf(options));
  }

  /** Creates a topic. One that exists stays as it is. */
  createTopic(name: string, options: TopicOptions = {}): Promise<void> {
    return createTopic(this.#brokers, name, options);
  }

  /** Creates a subscription. One that exists stays as it is. */
  createSubscription(name: string, topic: string, options: SubscriptionOptions = {}): Promise<void> {
    return createSubscription(this.#brokers, name, topic, options);
  }

  /** Makes a unary call of the gRPC API, such as `Admin.DeleteTopic`. It is not retried. */
  async call<M extends UnaryMethod>(
    method: M,
    request: RequestOf<M>,
    options: TimeoutOptions = {},
  ): Promise<ResponseOf<M>> {
    return this.#brokers.start(method, request, timeoutOf(options)).response;
  }

  /**
   * Lets the running handlers finish, waits for the outcomes of all published messages, and disconnects. Rejects as
   * `Publisher.close` does. A handler may call it, but must not await it.
   */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  async #close(): Promise<void> {
    await this.#tasks.stop();
    await Promise.allSettled(this.#publishes);

    // An idle publisher may get a message while the others are closing.
    const errors: unknown[] = [];
    while (this.#publishers.size > 0) {
      await Promise.all(
        [...this.#publishers].map((publisher) => publisher.close().catch((error) => errors.push(error))),
      );
    }

    this.#brokers.close();
    if (errors.length > 0) throw errors[0];
  }
}
