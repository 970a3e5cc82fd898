import assert from "node:assert/strict";
import { test } from "node:test";
import { Client } from "weir-client";
import { startBroker } from "weir-client/testing";

test("an order reaches the mailer", async (context) => {
  const broker = await startBroker();
  const client = new Client({ servers: broker.servers });
  context.after(() => client.close().finally(broker.stop));
  await client.createTopic("orders");
  await client.createSubscription("mailer", "orders", { mode: "shared" });

  await client.publish("orders", "two coffees");

  const text = await new Promise((resolve, reject) => {
    client.subscribe("mailer", (message) => resolve(message.text())).catch(reject);
  });
  assert.equal(text, "two coffees");
});
