// Lets a test control the Node client through lines of text. conftest.py describes them.

import { createInterface } from "node:readline";
import { parseArgs } from "node:util";
import {
  AbortedError,
  Client,
  type Delivery,
  FencedError,
  type Handler,
  type Transaction,
  type WeirError,
} from "weir-client";

const { values: flags } = parseArgs({ strict: false });
const text = (flag: string) => flags[flag]?.toString();
const number = (flag: string, factor = 1) => (flag in flags ? Number(flags[flag]) * factor : undefined);
const timeoutMs = number("timeout", 1000);

const lines = createInterface(process.stdin)[Symbol.asyncIterator]();
const print = (...words: unknown[]) => process.stdout.write(`${words.join(" ")}\n`);
const reasonOf = (error: WeirError) => error.reason || error.code;

async function publish(client: Client, topic: string): Promise<void> {
  for await (const line of lines) {
    const { offset } = await client.publish(topic, line, { key: "k", headers: { h: "v" }, timeoutMs });
    print("stored", offset);
  }
}

async function publisher(client: Client, topic: string): Promise<void> {
  const publisher = client.publisher(topic, { bufferBytes: number("buffer-bytes"), timeoutMs });
  for await (const line of lines) {
    const [key, value = "", delay = 0] = line.split(" ");
    if (line === "flush") {
      await publisher.flush().catch(() => {}); // the promises have printed the failures
      await new Promise(setImmediate);
      print("flushed");
    } else if (line === "echo") {
      print("echo");
    } else {
      const data = value.startsWith("*") ? Buffer.alloc(Number(value.slice(1)), "x") : value;
      publisher.publish(data, { key: key === "-" ? undefined : key, delayMs: Number(delay) }).then(
        ({ partition, offset }) => print("stored", value, partition, offset),
        (error) => print("failed", value, reasonOf(error)),
      );
      await publisher.ready();
    }
  }
  await publisher.close();
}

async function trace(client: Client, topic: string): Promise<void> {
  const api = await import("@opentelemetry/api");
  const { AsyncLocalStorageContextManager } = await import("@opentelemetry/context-async-hooks");
  api.context.setGlobalContextManager(new AsyncLocalStorageContextManager());

  const span = {
    traceId: "a".repeat(32),
    spanId: "c".repeat(16),
    traceFlags: 1,
    traceState: api.createTraceState("a=1"),
  };
  const reused = { headers: {} };
  await api.context.with(api.trace.setSpanContext(api.ROOT_CONTEXT, span), async () => {
    await client.publish(topic, null, reused);
    await client.publish(topic, null, { headers: { traceparent: "own" } });
  });
  await client.publish(topic, null, reused);
  print(`${span.traceId}-${span.spanId}`);
}

function consume(client: Client, subscription: string, handler: Handler): Promise<void> {
  const stop = new AbortController();
  process.once("SIGTERM", () => {
    stop.abort();
    print("stopping");
  });
  return client.subscribe(subscription, handler, {
    concurrency: number("concurrency"),
    prefetch: number("prefetch"),
    leaseMaxMs: number("lease-max", 1000),
    signal: stop.signal,
  });
}

async function ask(message: Delivery): Promise<string> {
  print("got", message.text(), message.attempt);
  return (await lines.next()).value ?? "";
}

function obey(message: Delivery, verb: string): void {
  if (verb === "reject") message.reject("unreadable");
  else if (verb !== "ack") throw new Error("wrapped", { cause: new Error("the handler fails") });
}

function subscribe(client: Client, subscription: string): Promise<void> {
  return consume(client, subscription, async (message) => obey(message, await ask(message)));
}

/** The verbs for one value, which may come before its handler asks for them. */
class Mailbox {
  readonly #verbs: string[] = [];
  readonly #takers: ((verb: string) => void)[] = [];

  put(verb: string): void {
    const taker = this.#takers.shift();
    if (taker) taker(verb);
    else this.#verbs.push(verb);
  }

  async take(): Promise<string> {
    return this.#verbs.shift() ?? new Promise((resolve) => this.#takers.push(resolve));
  }
}

function work(client: Client, subscription: string): Promise<void> {
  const mailboxes = new Map<string, Mailbox>();
  const mailboxOf = (value: string) => {
    const mailbox = mailboxes.get(value) ?? new Mailbox();
    mailboxes.set(value, mailbox);
    return mailbox;
  };
  const distribute = async () => {
    for await (const line of lines) {
      const [verb = "", value = ""] = line.split(" ");
      mailboxOf(value).put(verb);
    }
  };
  void distribute();

  return consume(client, subscription, async (message) => {
    print("got", message.text(), message.attempt);
    if (flags.auto) return;

    const mailbox = mailboxOf(message.text());
    const verb = await mailbox.take();
    if (verb !== "keep") return obey(message, verb);

    message.keep();
    mailbox.take().then((later) => (later === "ack" ? message.ack() : message.nack({ error: "the handler fails" })));
  });
}

function respond(client: Client, subscription: string): Promise<void> {
  return consume(client, subscription, (message) => client.reply(message, message.text().toUpperCase()));
}

async function request(client: Client, topic: string): Promise<void> {
  for await (const line of lines) {
    await client.request(topic, line, { timeoutMs }).then(
      (reply) => print("reply", reply.text()),
      (error) => print("failed", reasonOf(error)),
    );
  }
}

async function read(client: Client, topic: string): Promise<void> {
  const time = number("time-ms");
  const from = time === undefined ? number("offset") : new Date(time);
  const options = { partition: number("partition"), from, follow: "follow" in flags, timeoutMs };
  for await (const message of client.read(topic, options)) {
    print("read", message.text(), message.partition, message.offset, message.header("h") ?? "-");
  }
}

async function create(client: Client, name: string): Promise<void> {
  await client.createTopic(name, { partitions: 3 });
  await client.createSubscription(name, name, { mode: "shared" });
  print("created");
}

async function commit(transaction: Transaction, topics: string): Promise<void> {
  if (topics === "forget") return;

  for (const topic of topics.split(" ")) transaction.publish(topic, "x");
  await transaction.commit({ waitApplied: true }).catch((error) => {
    print(
      error instanceof FencedError ? "fenced" : error instanceof AbortedError ? "aborted" : "unknown",
      error.reason,
    );
    throw error;
  });
  print("committed");
}

async function transact(client: Client, id: string): Promise<void> {
  const producer = await client.transactional(id, { timeoutMs });
  const subscription = text("subscribe");
  if (subscription) {
    return consume(client, subscription, async (message) => {
      await commit(producer.begin().ack(message), await ask(message)).catch((error) => {
        if (!flags.catch) throw error;
      });
    });
  }

  for await (const line of lines) await commit(producer.begin(), line).catch(() => {}); // it has printed the outcome
}

async function group(client: Client, name: string): Promise<void> {
  const group = client.producerGroup(name);
  for await (const line of lines) {
    const [verb, id = ""] = line.split(" ");
    if (verb === "prepare") {
      const messages = ["orders", "payments"].map((topic) => ({ topic, value: id }));
      await group.prepare(id, messages, { checkAfterMs: 1, checkIntervalMs: 1000, checksMax: 1 });
    } else if (verb === "commit" || verb === "rollback") {
      await group[verb](id);
    } else {
      await group.answerChecks(({ id, topic, message }) => {
        print("asked", id, topic, message.text());
        return id === "commit" || id === "rollback" ? id : "unknown";
      });
    }
    print("done");
  }
}

const roles = { publish, publisher, trace, transact, subscribe, work, respond, request, read, create, group };
try {
  const [flag, role] = Object.entries(roles).find(([flag]) => flag in flags) ?? [];
  if (!flag || !role) throw new Error(`pass one of --${Object.keys(roles).join(", --")}`);

  await using client = new Client();
  await role(client, String(flags[flag]));
  await client.close();
  print("ended");
} catch (error) {
  print("error", JSON.stringify(String(error)));
}
// There is no call of process.exit, so a test notices a timer or a socket that the library has left open.
process.stdin.destroy();
