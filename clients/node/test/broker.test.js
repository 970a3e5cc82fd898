// What is particular to Node. tests/clients/packages has the scenarios that all libraries share.

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { once } = require("node:events");
const { createServer } = require("node:net");
const { createInterface } = require("node:readline");
const { after, before, test } = require("node:test");
const { Client } = require("weir-client");
const { startBroker } = require("weir-client/testing");

const BOUNDED = { timeout: 120_000 };
const TOO_LARGE = Buffer.alloc(2 << 20);
let broker;
let topics = 0;

for (const name of Object.keys(process.env)) {
  if (name.startsWith("WEIR_") && name !== "WEIR_BIN_DIR") delete process.env[name];
}
before(async () => {
  broker = await startBroker();
});
after(() => broker?.stop());

/** Runs a test with a client, and with a new topic and a subscription of the same name. */
function scenario(name, body) {
  test(name, BOUNDED, async (context) => {
    const warnings = [];
    const connect = () => {
      const client = new Client({ servers: broker.servers, logger: { warn: (text) => warnings.push(text) } });
      context.after(() => client.close().catch(() => {}));
      return client;
    };

    const client = connect();
    const topic = `topic-${topics++}`;
    await client.createTopic(topic);
    await client.createSubscription(topic, topic, { mode: "keyShared" });
    await body({ client, connect, topic, warnings, context });
  });
}

async function readAll(client, topic) {
  const messages = [];
  for await (const message of client.read(topic)) messages.push(message);
  return messages;
}

/** Subscribes until the handler has got `count` messages, and returns them. */
async function take(client, subscription, count, handler = () => {}) {
  const stop = new AbortController();
  const messages = [];
  const record = (message) => {
    if (messages.push(message) === count) stop.abort();
    return handler(message);
  };
  await client.subscribe(subscription, record, { signal: stop.signal });
  return messages;
}

function startNode(context, flags, variables) {
  const env = { ...process.env, WEIR_SERVER: broker.servers, ...variables };
  const child = spawn(process.execPath, flags, { cwd: `${__dirname}/..`, env, stdio: ["ignore", "pipe", "inherit"] });
  context.after(() => child.kill("SIGKILL"));
  return child;
}

const block = (ms) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

scenario("empty and absent fields differ", async ({ client, topic }) => {
  await client.publish(topic, "", {
    key: "",
    headers: [
      ["h", "1"],
      ["h", "2"],
    ],
    timestamp: new Date(5),
  });
  await client.publish(topic, null, { headers: { bare: null, omitted: undefined } });

  const messages = await take(client, topic, 2);
  const [empty, absent] = messages.sort((first, second) => Number(first.offset - second.offset));
  assert.deepEqual([empty.key, empty.value], [Buffer.alloc(0), Buffer.alloc(0)]);
  assert.deepEqual([empty.header("h"), empty.timestamp], ["2", new Date(5)]);
  assert.deepEqual([absent.key, absent.value], [null, null]);
  assert.deepEqual(
    absent.headers.filter(([name]) => name !== "message-id"),
    [["bare", null]],
  );
});

scenario("messages are copied, and closing the client waits for them", async ({ client, connect, topic }) => {
  const producer = await client.transactional(topic);
  const value = Buffer.from("a");
  const transaction = producer.begin().publish(topic, value);
  value.write("b");
  await transaction.commit({ waitApplied: true });

  client.publish(topic, value);
  value.write("c");
  const publisher = client.publisher(topic);
  publisher.publish(value);
  value.write("d");
  await client.close();

  assert.deepEqual((await readAll(connect(), topic)).map((message) => message.text()).sort(), ["a", "b", "c"]);
  assert.throws(() => publisher.publish("late"), { reason: "CLOSED" });
});

scenario("ready bounds the messages without an outcome", async ({ client, topic }) => {
  const publisher = client.publisher(topic, { bufferBytes: 20_000 });
  let pending = 0;
  let most = 0;
  for (let count = 0; count < 2000; count++) {
    publisher.publish(Buffer.alloc(100)).then(() => pending--);
    most = Math.max(most, ++pending);
    await publisher.ready();
  }
  await publisher.flush();

  assert.ok(most > 1 && most <= 101, `${most} were pending`);
  assert.equal((await readAll(client, topic)).length, 2000);
});

scenario("flush reports all failures, and close the unread ones", async ({ client, topic }) => {
  const publisher = client.publisher(topic);
  publisher.publish(TOO_LARGE);
  await Promise.all(
    [publisher.flush(), publisher.flush()].map((flush) => assert.rejects(flush, { reason: "TOO_LARGE" })),
  );
  await publisher.flush();

  await assert.rejects(publisher.publish(TOO_LARGE), { reason: "TOO_LARGE" });
  await publisher.close();

  client.publisher(topic).publish(TOO_LARGE);
  await assert.rejects(client.close(), { reason: "TOO_LARGE" });
});

scenario("a blocked event loop is not taken for a frozen broker", async ({ client, topic, warnings }) => {
  const publisher = client.publisher(topic, { timeoutMs: 5000 });
  await publisher.publish("first");

  const messages = await take(client, topic, 2, async (message) => {
    if (message.text() !== "first") return;
    const outcome = publisher.publish("second");
    block(5500);
    await outcome;
  });

  assert.deepEqual(
    messages.map((message) => `${message.text()} ${message.attempt}`),
    ["first 1", "second 1"],
  );
  assert.deepEqual(warnings, []);
});

scenario("handlers that block the event loop beyond the deadline get longer leases", async ({ client, topic }) => {
  const subscription = `${topic}-short`;
  await client.createSubscription(subscription, topic, { mode: "shared", ackDeadlineMs: 1000 });
  await client.publish(topic, "a");

  await take(client, subscription, 2, () => block(3000));

  const { offset } = await client.call("Subscriber.GetPosition", { subscription });
  assert.equal(offset.toNumber(), 1);
});

scenario("a generator is refused as a handler, and costs no attempt", async ({ client, topic }) => {
  await client.publish(topic, "a");

  await assert.rejects(
    client.subscribe(topic, async function* () {}),
    /generator/,
  );
  assert.equal((await take(client, topic, 1))[0].attempt, 1);
});

scenario("a delayed message can be cancelled once", async ({ client, topic }) => {
  const position = await client.publish(topic, "a", { delayMs: 3_600_000 });

  await client.cancelDelayed(topic, position);
  await assert.rejects(client.cancelDelayed(topic, position), { reason: "NOT_SCHEDULED" });
});

scenario("bad arguments are refused with their remedy", async ({ client, topic }) => {
  await assert.rejects(client.publish(topic, { total: 1 }), /JSON.stringify/);
  await assert.rejects(client.publish(topic, undefined), /type undefined/);
  await assert.rejects(client.publish(topic, "a", { deliverAt: new Date("soon") }), /deliverAt is NaN/);
  await assert.rejects(
    client.subscribe(topic, () => {}, { concurrency: 0 }),
    /concurrency is 0/,
  );
  await assert.rejects(client.createTopic("other", { retentionMs: "7d" }), /retentionMs/);
  await assert.rejects(client.createSubscription("other", topic, { deadLetter: "dead" }), /no option deadLetter/);

  assert.ok((await client.call("Log.ListOffsets", { topic })).highWatermark.isZero());
});

test("a handshake that never ends does not keep the process alive", BOUNDED, async (context) => {
  const silent = createServer((socket) => socket.resume().on("error", () => {})).listen(0, "127.0.0.1");
  context.after(() => silent.close());
  await once(silent, "listening");

  const program = `const client = new (require("weir-client").Client)();
    client.publish("orders", "a", { timeoutMs: 500 }).catch(() => client.close());`;
  const child = startNode(context, ["-e", program], { WEIR_SERVER: `https://127.0.0.1:${silent.address().port}` });
  assert.deepEqual(await once(child, "exit"), [0, null]);
});

scenario("the guide's Express service handles an order, and ends after SIGTERM", async ({ client, context }) => {
  await client.createTopic("orders");
  await client.createSubscription("mailer", "orders");
  const service = startNode(context, ["examples/service.mjs"], { HOST: "127.0.0.1", PORT: "0" });
  const lines = createInterface(service.stdout)[Symbol.asyncIterator]();
  const { port } = JSON.parse((await lines.next()).value.replace("listening at", ""));

  const request = { method: "POST", headers: { "content-type": "application/json" }, body: '{"total":7}' };
  const response = await fetch(`http://127.0.0.1:${port}/orders/ada`, request);
  assert.deepEqual(await response.json(), { partition: 0, offset: "0" });
  assert.equal((await lines.next()).value, 'mail to ada: {"total":7}');

  service.kill("SIGTERM");
  assert.deepEqual(await once(service, "exit"), [0, null]);
  assert.equal((await client.call("Subscriber.GetPosition", { subscription: "mailer" })).offset.toNumber(), 1);
});
