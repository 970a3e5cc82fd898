// Adapter for @google-cloud/pubsub; see ../README.md.
process.env.METADATA_SERVER_DETECTION = 'none';
const {PubSub, Duration} = require('@google-cloud/pubsub');
const {dependencies} = require('./package.json');

const topics = new Map();
const consumers = new Map();
let number = 0;

const write = line => console.log(JSON.stringify(line));
const connect = r => new PubSub({projectId: 'default', apiEndpoint: r.address, emulatorMode: true});

const handlers = {
  hello: () => ({
    library: Object.entries(dependencies)[0].join(' '),
    can: [],
    deadline_ms_min: 10000,
  }),

  async publish(r) {
    const name = `${r.client} ${r.topic}`;
    if (!topics.has(name)) topics.set(name, connect(r).topic(r.topic, {messageOrdering: true}));
    const topic = topics.get(name);
    try {
      const id = await topic.publishMessage({data: Buffer.from(r.value), orderingKey: r.key});
      const [partition, offset] = id.split('-').map(Number);
      return {partition, offset};
    } catch (error) {
      if (r.key) topic.resumePublishing(r.key);
      throw error;
    }
  },

  receive(r) {
    const deadline = Duration.from({milliseconds: r.deadline_ms});
    const subscription = connect(r).subscription(r.subscription, {
      minAckDeadline: deadline,
      maxAckDeadline: deadline,
      flowControl: {maxMessages: r.outstanding},
      streamingOptions: {maxStreams: 1},
      batching: {maxMilliseconds: 10},
    });
    const held = new Map();
    consumers.set(r.client, {subscription, held});
    subscription.on('error', error => console.error(r.client, error.message));
    subscription.on('message', m => {
      const ack = String(number++);
      held.set(ack, m);
      const [key, value] = [m.orderingKey || undefined, m.data.toString()];
      write({client: r.client, message: {ack, key, value, attempt: m.deliveryAttempt}});
    });
  },

  async settle(r) {
    const {held} = consumers.get(r.client);
    const message = held.get(r.ack);
    held.delete(r.ack);
    await (r.as === 'ack' ? message.ackWithResponse() : message.nackWithResponse());
  },

  async close(r) {
    await consumers.get(r.client).subscription.close();
    consumers.delete(r.client);
  },

  async subscribe(r) {
    await connect(r).createSubscription(r.topic, r.subscription, {
      enableMessageOrdering: true,
      deadLetterPolicy: {deadLetterTopic: `projects/default/topics/${r.dead}`},
    });
  },

  async rewind(r) {
    await connect(r).subscription(r.subscription).seek(new Date(1000));
  },
};

require('node:readline')
  .createInterface({input: process.stdin})
  .on('close', () => process.exit(0))
  .on('line', async line => {
    const r = JSON.parse(line);
    try {
      write({id: r.id, ok: (await handlers[r.do](r)) ?? {}});
    } catch (error) {
      const INVALID_ARGUMENT = 3;
      const kind = error.code === INVALID_ARGUMENT ? 'refused' : 'unknown';
      write({id: r.id, error: {kind, reason: String(error)}});
    }
  });
