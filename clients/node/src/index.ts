// The public API.

export type { SubscriptionOptions, TopicOptions } from "./admin";
export type { TimeoutOptions } from "./checks";
export { Client, type PublishOptions } from "./client";
export { AbortedError, type Code, FencedError, type Logger, OutcomeUnknownError, WeirError } from "./errors";
export * as v1 from "./generated";
export type { Data, DelayOptions, Message, MessageOptions, Position, StoredMessage } from "./message";
export type { Check, CheckAnswer, CheckHandler, PrepareOptions, ProducerGroup } from "./producer-group";
export type { Publisher, PublisherOptions } from "./publish/publisher";
export type { ReadOptions } from "./read";
export type { Delivery, NackOptions } from "./subscribe/delivery";
export type { Handler, SubscribeOptions } from "./subscribe/subscriber";
export type { CommitOptions, Transaction, TransactionalProducer } from "./transactions";
export type { ClientOptions } from "./transport/settings";
