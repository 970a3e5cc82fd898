// Uses amqplib: confirms, typed headers, a requeue, returns, direct reply-to, a cancel notification and a channel error.
const assert = require("node:assert/strict");
const { randomBytes, randomUUID } = require("node:crypto");
const { once } = require("node:events");
const amqp = require("amqplib");

async function declare(channel) {
  return (await channel.assertQueue(`amqplib-${randomUUID()}`)).queue;
}

// Resolves with the first `count` messages, which it acknowledges.
function take(channel, queue, count) {
  const messages = [];
  return new Promise((resolve, reject) => {
    const receive = (message) => {
      channel.ack(message);
      if (messages.push(message) === count) resolve(messages);
    };
    channel.consume(queue, receive).catch(reject);
  });
}

async function confirms(connection) {
  const channel = await connection.createConfirmChannel();
  const queue = await declare(channel);
  await channel.bindQueue(queue, "amq.topic", `${queue}.#`);
  const bodies = Array.from({ length: 500 }, (_, at) => randomBytes(at === 250 ? 1 << 20 : at));
  for (const body of bodies) channel.publish("amq.topic", `${queue}.a`, body, { persistent: true });
  await channel.waitForConfirms();
  assert.equal((await channel.checkQueue(queue)).messageCount, 500);
  await channel.prefetch(20);
  const messages = await take(channel, queue, 500);
  assert(messages.every((message, at) => message.content.equals(bodies[at])));
}

async function headersSurviveARequeue(connection) {
  const channel = await connection.createConfirmChannel();
  const queue = await declare(channel);
  const headers = { byte: 1, short: 300, long: 2 ** 40, real: 0.5, no: null, bytes: Buffer.of(255), nested: { a: [true, "b"] } };
  channel.sendToQueue(queue, Buffer.from("m"), { headers });
  await channel.waitForConfirms();
  channel.nack(await channel.get(queue));
  const [message] = await take(channel, queue, 1);
  assert(message.fields.redelivered);
  assert.deepEqual(structuredClone(message.properties.headers), structuredClone(headers));
}

async function returns(connection) {
  const channel = await connection.createChannel();
  channel.sendToQueue(randomUUID(), Buffer.from("lost"), { mandatory: true });
  const [message] = await once(channel, "return");
  assert.deepEqual([message.fields.replyCode, message.content.toString()], [312, "lost"]);
}

async function directReplyTo(connection) {
  const replyTo = "amq.rabbitmq.reply-to";
  const [server, client] = [await connection.createChannel(), await connection.createChannel()];
  const queue = await declare(server);
  await client.consume(replyTo, (reply) => client.emit("reply", reply), { noAck: true });
  client.sendToQueue(queue, Buffer.from("ping"), { replyTo, correlationId: "7" });
  const [{ properties }] = await take(server, queue, 1);
  server.sendToQueue(properties.replyTo, Buffer.from("pong"), { correlationId: properties.correlationId });
  const [reply] = await once(client, "reply");
  assert.deepEqual([reply.content.toString(), reply.properties.correlationId], ["pong", "7"]);
}

async function deletedQueue(connection) {
  const channel = await connection.createChannel();
  const queue = await declare(channel);
  await channel.consume(queue, (message) => channel.emit("consumed", message));
  const [[message]] = await Promise.all([once(channel, "consumed"), channel.deleteQueue(queue)]);
  assert.equal(message, null);
  channel.on("error", () => {});
  await assert.rejects(channel.checkQueue(queue), { code: 404 });
}

async function main() {
  const connection = await amqp.connect(process.env.AMQP_URL);
  for (const part of [confirms, headersSurviveARequeue, returns, directReplyTo, deletedQueue]) {
    console.log(part.name);
    await part(connection);
  }
  await connection.close();
}

// Node also exits if a promise can no longer be resolved.
process.exitCode = 1;
main().then(() => {
  process.exitCode = 0;
});
