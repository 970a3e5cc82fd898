// The parts that need no broker.

const assert = require("node:assert/strict");
const { mkdtempSync, rmSync, writeFileSync } = require("node:fs");
const { tmpdir } = require("node:os");
const { test } = require("node:test");
const { WeirError } = require("../dist/errors");
const { api, toBigInt, toOffset } = require("../dist/protocol");
const { Outbox } = require("../dist/publish/outbox");
const { Queue } = require("../dist/queue");
const { detailOf } = require("../dist/subscribe/delivery");
const { Doubts } = require("../dist/subscribe/doubts");
const { Lease } = require("../dist/subscribe/lease");
const { Stalls } = require("../dist/subscribe/stalls");
const { scram } = require("../dist/transport/scram");
const { Settings } = require("../dist/transport/settings");

const LARGEST_ID = 2n ** 64n - 3n;
const route = { topicId: toOffset(LARGEST_ID), partitions: 1, requestBytes: 300 };
const message = { value: Buffer.alloc(100) };
const decode = (request) => api.lookupType("PublishMessagesRequest").decode(request);
const stored = (...offsets) => ({ partitions: offsets.map(() => 0), offsets: offsets.map(toOffset), failures: [] });

test("import and require give the same classes", async () => {
  const imported = await import("weir-client");
  for (const [name, value] of Object.entries(require("weir-client"))) assert.equal(imported[name], value, name);
});

test("64-bit ids and offsets stay exact", async () => {
  const outbox = new Outbox(1e6);
  const outcome = outbox.add(message, 0);
  assert.equal(toBigInt(decode(outbox.nextRequest(route)).route.topicId), LARGEST_ID);

  outbox.answer(stored(2n ** 53n + 1n));
  assert.equal((await outcome).offset, 2n ** 53n + 1n);
  assert.throws(() => toOffset(-1), RangeError);
});

test("two requests leave at once, and further ones when they are full, up to eight", () => {
  const outbox = new Outbox(1e6);
  for (let count = 0; count < 30; count++) {
    outbox.add(message, 0);
    outbox.nextRequest(route);
  }

  const numbers = outbox.unanswered.map(({ encoded }) => decode(encoded).firstNumber.toNumber());
  assert.deepEqual(numbers, [0, 1, 2, 4, 6, 8, 10, 12]);
});

test("a timeout spares the younger messages of its request", async () => {
  const outbox = new Outbox(1e6);
  const older = outbox.add(message, 1);
  const younger = outbox.add(message, 2);
  const timeout = new WeirError("DEADLINE_EXCEEDED", "", "late");
  outbox.nextRequest(route);

  assert.equal(outbox.failOverdue(1, timeout, timeout), false);
  outbox.answer(stored(7, 8));

  await assert.rejects(older, timeout);
  assert.equal((await younger).offset, 8n);
  assert.equal(outbox.bytes, 0);
});

test("the memory of a caller that never waits is bounded", async () => {
  const outbox = new Outbox(200, 100);
  outbox.add(message, 0);
  outbox.add(message, 0);

  await assert.rejects(outbox.add(message, 0), { reason: "BUFFER_FULL" });
  assert.equal(outbox.length, 2);
});

test("only a later message ends a doubt, and not for the copies before it", () => {
  const [earlier, failed, stale, fresh] = [0, 1, 2, 3].map((arrival) => new Lease({}, { partition: 0 }, arrival));
  const doubts = new Doubts();
  const confirm = (lease) => {
    lease.confirmedEpoch = doubts.epoch;
    doubts.resolve(lease, [earlier, stale, fresh]);
  };

  doubts.raise(failed);
  confirm(earlier);
  assert.ok(doubts.of(stale));

  confirm(fresh);
  assert.equal(doubts.of(stale), undefined);
  assert.ok(stale.requiredEpoch > stale.confirmedEpoch);
});

test("a stall of the event loop is forgotten after ten minutes", () => {
  const stalls = new Stalls(0);
  stalls.tick(5000);
  for (let now = 5100; now <= 605_000; now += 100) stalls.tick(now);
  assert.equal(stalls.longestMs, 5000);

  stalls.tick(605_100);
  assert.equal(stalls.longestMs, 0);
});

test("a queue keeps its order when it compacts", () => {
  const numbers = [...Array(5000).keys()];
  const queue = new Queue();
  for (const number of numbers) queue.push(number);

  assert.deepEqual(
    numbers.map(() => queue.shift()),
    numbers,
  );
  assert.equal(queue.length, 0);
});

test("anything that is thrown becomes at most 255 bytes of valid text", () => {
  assert.equal(detailOf(new Error("ö".repeat(200))), "ö".repeat(127));
  assert.equal(detailOf("\ud800"), "\ufffd");
  assert.equal(detailOf({ status: 500 }), "{ status: 500 }");
  assert.equal(detailOf(undefined), "undefined");
});

test("SCRAM refuses a broker that does not know the password", async () => {
  const answers = ["r=nonce+more,s=c2FsdA==,i=4096", "v=d3Jvbmc="];
  await assert.rejects(
    scram(256, "user", "pencil", async () => answers.shift(), "nonce"),
    /signature is wrong/,
  );
});

test("the pod's token is used only without another identity", (context) => {
  const volume = mkdtempSync(`${tmpdir()}/weir-`);
  context.after(() => rmSync(volume, { recursive: true }));
  for (const name of ["token", "password", "own"]) writeFileSync(`${volume}/${name}`, `${name}\n`);
  const user = { WEIR_USER: "shop/erp", WEIR_PASSWORD_FILE: `${volume}/password` };

  assert.equal(new Settings({}, {}, volume).secret.read(), "token");
  assert.equal(new Settings({}, user, volume).secret.read(), "password");
  assert.equal(new Settings({ tokenFile: `${volume}/own` }, user, volume).secret.read(), "own");
});
