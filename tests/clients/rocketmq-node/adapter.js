// Adapter for RocketMQ's Node.js client; see ../README.md.
const readline = require('node:readline');
const { setTimeout: sleep } = require('node:timers/promises');
const rocketmq = require('rocketmq-client-nodejs');

const LIBRARY = 'rocketmq-client-nodejs';
const SQL = 2;
const clients = new Map();
let numbers = 0;

const emit = (line) => console.log(JSON.stringify(line));
const logger = { debug() {}, info() {}, warn() {}, error() {} };
const options = ({ address }) =>
  ({ endpoints: address, namespace: '', requestTimeout: 15000, logger });

function producer(request) {
  if (!clients.has(request.client)) {
    const opened = new rocketmq.Producer({ ...options(request), topic: request.topic });
    const started = opened.startup().then(() => opened);
    started.catch(() => clients.delete(request.client));
    clients.set(request.client, started);
  }
  return clients.get(request.client);
}

class Consumer {
  held = new Map();
  isOpen = true;

  async start(request) {
    this.request = request;
    const filter = request.sql ? new rocketmq.FilterExpression(request.sql, SQL) : request.tags;
    const subscriptions = new Map([[request.topic, filter ?? '*']]);
    const common = { ...options(request), consumerGroup: request.subscription, subscriptions };
    const consume = (message) => new Promise((resolve) => this.hold(message, resolve));
    this.client = request.push
      ? new rocketmq.PushConsumer({ ...common, messageListener: { consume } })
      : new rocketmq.SimpleConsumer({ ...common, awaitDuration: 1000 });
    await this.client.startup();
    if (!request.push) this.polling = this.poll();
  }

  hold(message, resolve) {
    const ack = String(numbers++);
    this.held.set(ack, { message, resolve, end: Date.now() + this.request.deadline_ms });
    const [key, value] = [message.messageGroup || undefined, message.body.toString()];
    const attempt = message.deliveryAttempt;
    emit({ client: this.request.client, message: { ack, key, value, attempt } });
  }

  async poll() {
    while (this.isOpen) {
      const leased = [...this.held.values()].filter(({ end }) => end > Date.now()).length;
      const room = Math.min(32, this.request.outstanding - leased);
      const next = room > 0 ? this.client.receive(room, this.request.deadline_ms) : sleep(20, []);
      for (const message of await next.catch(() => sleep(100, []))) this.hold(message);
    }
  }

  async settle({ ack, as, deadline_ms, delay_ms }) {
    const held = this.held.get(ack);
    if (as === 'extend') {
      held.end = Date.now() + deadline_ms;
      return this.client.changeInvisibleDuration(held.message, deadline_ms);
    }
    this.held.delete(ack);
    const { SUCCESS, FAILURE } = rocketmq.ConsumeResult;
    if (held.resolve) return held.resolve(as === 'ack' ? SUCCESS : FAILURE);
    if (as === 'ack') return this.client.ack(held.message);
    return this.client.changeInvisibleDuration(held.message, delay_ms ?? 0);
  }

  async shutdown() {
    this.isOpen = false;
    await this.polling;
    await this.client.shutdown();
  }
}

const handlers = {
  hello: () => ({
    library: `${LIBRARY} ${require('./package.json').dependencies[LIBRARY]}`,
    can: ['deadline', 'delay', 'extend'],
  }),
  async publish(request) {
    const receipt = await (await producer(request)).send({
      topic: request.topic,
      body: Buffer.from(request.value),
      messageGroup: request.key ?? undefined,
      tag: request.tag,
      priority: request.priority,
      properties: new Map(Object.entries(request.properties ?? {})),
      deliveryTimestamp: request.deliver_at_ms && new Date(request.deliver_at_ms),
    });
    return { handle: receipt.recallHandle };
  },
  async recall(request) {
    await (await producer(request)).recallMessage(request.topic, request.handle);
  },
  receive(request) {
    clients.set(request.client, new Consumer());
    return clients.get(request.client).start(request);
  },
  settle: (request) => clients.get(request.client).settle(request),
  close: async (request) => (await clients.get(request.client)).shutdown(),
};

readline.createInterface({ input: process.stdin }).on('line', async (line) => {
  const request = JSON.parse(line);
  try {
    emit({ id: request.id, ok: (await handlers[request.do](request)) ?? {} });
  } catch (error) {
    // The library repeats requests, so only a message that is too large was certainly refused.
    const kind = error.code === 41301 ? 'refused' : 'unknown';
    emit({ id: request.id, error: { kind, reason: String(error) } });
  }
}).on('close', () => process.exit(0));
