// Bills each order. After SIGTERM it finishes the current ones, and leaves the others untouched.

import { Client } from "weir-client";

/** @param {import("weir-client").Delivery} order */
async function bill(order) {
  console.log("billed", order.text());
}

const client = new Client();
process.once("SIGTERM", () => client.close());
await client.subscribe("billing/invoices-node", bill, { concurrency: 8 });
