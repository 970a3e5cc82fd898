// Creates topics and subscriptions.

import { integer, type TimeoutOptions, timeoutOf, UINT32_MAX } from "./checks";
import { hasReason } from "./errors";
import * as v1 from "./generated";
import { api, type Fields } from "./protocol";
import type { Brokers } from "./transport/brokers";

const REPLICAS_DEFAULT = 3;
const MODES = {
  exclusive: v1.SubscriptionMode.EXCLUSIVE,
  failover: v1.SubscriptionMode.FAILOVER,
  shared: v1.SubscriptionMode.SHARED,
  keyShared: v1.SubscriptionMode.KEY_SHARED,
};

/** The fields of the API's TopicSpec. By default there are one partition and three replicas, or one in a smaller cluster. */
export type TopicOptions = Fields<v1.TopicSpec> & TimeoutOptions;

/** The fields of the API's SubscriptionSpec. */
export interface SubscriptionOptions extends Omit<Fields<v1.SubscriptionSpec>, "topic" | "mode">, TimeoutOptions {
  /** Default: `exclusive`, which refuses a second consumer. */
  mode?: keyof typeof MODES;
}

export async function createTopic(brokers: Brokers, name: string, options: TopicOptions): Promise<void> {
  const timeoutMs = timeoutOf(options);
  const partitions = integer("partitions", options.partitions ?? 1, 1, UINT32_MAX);
  checkFields("TopicSpec", options);

  const replicas = options.replicas ?? (options.memory ? 1 : await defaultReplicas(brokers, name, timeoutMs));
  const spec = { ...options, partitions, replicas };
  await brokers.call("Admin.ChangeTopic", { name, spec, expectedId: 0 }, timeoutMs).catch(ignoreConflict);
}

export async function createSubscription(
  brokers: Brokers,
  name: string,
  topic: string,
  options: SubscriptionOptions,
): Promise<void> {
  const mode = MODES[options.mode ?? "exclusive"];
  if (mode === undefined)
    throw new RangeError(`the mode is ${options.mode}; use one of ${Object.keys(MODES).join(", ")}`);
  checkFields("SubscriptionSpec", options);

  const spec = { ...options, topic, mode };
  await brokers
    .call("Admin.ChangeSubscription", { name, spec, expectedId: 0 }, timeoutOf(options))
    .catch(ignoreConflict);
}

/** protobuf.js would skip a misspelt field, such as that of the dead-letter topic, and take "7d" for 7 ms. */
function checkFields(typeName: string, options: object): void {
  const type = api.lookupType(typeName);
  const unknown = Object.keys(options).find((name) => name !== "timeoutMs" && !type.fields[name]);
  if (unknown) throw new TypeError(`there is no option ${unknown}; use ${Object.keys(type.fields).join(", ")}`);

  const problem = type.verify({ ...options, mode: undefined });
  if (problem) throw new TypeError(`invalid option ${problem}`);
}

async function defaultReplicas(brokers: Brokers, topic: string, timeoutMs: number): Promise<number> {
  const metadata = await brokers.call("Metadata.Get", { topics: [topic] }, timeoutMs);
  return metadata.brokers.length >= REPLICAS_DEFAULT ? REPLICAS_DEFAULT : 1;
}

function ignoreConflict(error: unknown): void {
  if (!hasReason(error, "CONFLICT")) throw error;
}
