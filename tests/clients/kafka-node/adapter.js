// Drives KafkaJS. See "The Kafka adapters" in ../README.md.
const { readFileSync } = require("node:fs");
const { finished } = require("node:stream/promises");
const { CompressionTypes, Kafka, Partitioners, logLevel } = require("kafkajs");

const [verb, servers, topic, argument] = process.argv.slice(2);
const env = process.env;
const kafka = new Kafka({
  brokers: servers.split(","),
  logLevel: logLevel.NOTHING,
  ...(env.KAFKA_MECHANISM && {
    ssl: { ca: readFileSync(env.KAFKA_CA_FILE) },
    sasl: { mechanism: env.KAFKA_MECHANISM, username: env.KAFKA_USER, password: env.KAFKA_PASSWORD },
  }),
});

async function produce() {
  const producer = kafka.producer({ idempotent: true, createPartitioner: Partitioners.DefaultPartitioner });
  const compression = { none: CompressionTypes.None, gzip: CompressionTypes.GZIP }[argument];
  await producer.connect();
  let rest = "";
  for await (const chunk of process.stdin) {
    const lines = (rest + chunk).split("\n");
    rest = lines.pop();
    const messages = lines.map((line) => line.split(" ")).map(([key, value]) => ({ key, value, headers: { key } }));
    await producer.send({ topic, compression, messages });
  }
  await producer.disconnect();
}

// KafkaJS reads only as a member of a group.
async function consume() {
  const consumer = kafka.consumer({ groupId: argument ?? `alone.${process.pid}`, maxWaitTimeInMs: 500 });
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ partition, message: m }) => console.log(`${partition} ${m.offset} ${m.key} ${m.value}`),
  });
  await finished(process.stdin.resume());
  await consumer.disconnect();
}

({ produce, consume })[verb]();
