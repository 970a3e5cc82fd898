// Publishes five orders a second, until SIGTERM.

import { setTimeout as sleep } from "node:timers/promises";
import { Client } from "weir-client";

const stop = new AbortController();
process.once("SIGTERM", () => stop.abort());

const client = new Client();
const orders = client.publisher("shop/orders");
for (let number = 1; !stop.signal.aborted; number++) {
  await orders.publish(`order ${number} from node`, { key: `customer-${number % 10}` });
  await sleep(200);
}
await client.close();
