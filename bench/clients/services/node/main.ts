// Measures the Node client, or KafkaJS with batches:  bench-node SYSTEM TASK ADDRESS NAME COUNT
// Prints the seconds, and the resident memory in KiB after a fifth of the messages and at the end.

import kafkajs from "kafkajs";
import { Client } from "weir-client";

const KAFKA_BATCH_MESSAGES = 1_000;
const VALUE = Buffer.alloc(100, "x");

const [system, task, address = "", name = "", countText] = process.argv.slice(2);
const count = Number(countText);
const fifth = Math.ceil(count / 5);
const residentKib = () => Math.round(process.memoryUsage.rss() / 1024);
let counted = 0;
let startedAt = 0;
let earlyKib = 0;

/** Counts a message, and returns false after the last one. The first one starts the clock. */
function next(): boolean {
  if (counted === 0) startedAt = performance.now();
  if (++counted === fifth) earlyKib = residentKib();
  return counted <= count;
}

function report(): void {
  console.log(`${((performance.now() - startedAt) / 1000).toFixed(4)} ${earlyKib} ${residentKib()}`);
}

async function withClient(measure: (client: Client) => Promise<void>): Promise<void> {
  await using client = new Client({ servers: address });
  await client.call("Session.WhoAmI", {}); // connects before the clock starts, as KafkaJS does
  await measure(client);
  report();
}

async function publish(client: Client): Promise<void> {
  const publisher = client.publisher(name);
  while (next()) {
    publisher.publish(VALUE);
    await publisher.ready();
  }
  await publisher.flush();
}

async function lone(client: Client): Promise<void> {
  const publisher = client.publisher(name);
  while (next()) await publisher.publish(VALUE);
}

async function call(client: Client): Promise<void> {
  while (next()) await client.publish(name, VALUE);
}

function handle(client: Client): Promise<void> {
  const stop = new AbortController();
  const handler = async () => {
    next();
    if (counted === count) stop.abort();
  };
  return client.subscribe(name, handler, { signal: stop.signal });
}

const kafka = () => new kafkajs.Kafka({ brokers: address.split(","), logLevel: kafkajs.logLevel.NOTHING });

async function publishWithKafka(): Promise<void> {
  const producer = kafka().producer({ idempotent: true });
  await producer.connect();

  while (counted < count) {
    const messages = [];
    while (messages.length < KAFKA_BATCH_MESSAGES && next()) messages.push({ value: VALUE });
    await producer.send({ topic: name, acks: -1, messages });
  }
  report();
  await producer.disconnect();
}

async function handleWithKafka(): Promise<void> {
  const consumer = kafka().consumer({ groupId: `${name}-${process.pid}` });
  await consumer.connect();
  await consumer.subscribe({ topic: name, fromBeginning: true });

  await new Promise<void>((resolve, reject) => {
    consumer.on(consumer.events.COMMIT_OFFSETS, () => counted >= count && resolve());
    consumer.on(consumer.events.CRASH, ({ payload }) => payload.restart || reject(payload.error));
    consumer.run({ eachMessage: async () => void next() }).catch(reject);
  });
  report();
  await consumer.disconnect();
}

const benchmarks: Record<string, () => Promise<void>> = {
  "weir publish": () => withClient(publish),
  "weir lone": () => withClient(lone),
  "weir call": () => withClient(call),
  "weir handle": () => withClient(handle),
  "kafka publish": publishWithKafka,
  "kafka handle": handleWithKafka,
};
const benchmark = benchmarks[`${system} ${task}`];
if (!benchmark || !(count >= 1)) {
  throw new Error(`usage: bench-node {${Object.keys(benchmarks).join(" | ")}} ADDRESS NAME COUNT`);
}
await benchmark();
