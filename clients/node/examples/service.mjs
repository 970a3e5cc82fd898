import { once } from "node:events";
import express from "express";
import { Client, WeirError } from "weir-client";

const client = new Client();
const orders = client.publisher("orders", { timeoutMs: 10_000 });

const app = express();
app.post("/orders/:customer", express.json(), async (request, response) => {
  if (request.body === undefined) return response.status(415).json({ error: "send JSON" });

  try {
    const stored = await orders.publish(JSON.stringify(request.body), { key: request.params.customer });
    response.status(202).json({ partition: stored.partition, offset: String(stored.offset) });
  } catch (error) {
    if (!(error instanceof WeirError && error.isTransient)) throw error;
    response.status(503).json({ error: "the order may not be stored" });
  }
});

/** @param {import("weir-client").Delivery} message */
async function sendMail(message) {
  console.log(`mail to ${message.key}: ${message.text()}`);
}

const stop = new AbortController();
process.once("SIGTERM", () => stop.abort());
process.once("SIGINT", () => stop.abort());

const server = app.listen(Number(process.env.PORT ?? 3000), process.env.HOST ?? "0.0.0.0");
await once(server, "listening");
console.log("listening at", JSON.stringify(server.address()));

try {
  // Resolves after a signal, once the running handlers have finished. Rejects after a permanent error.
  await client.subscribe("mailer", sendMail, { concurrency: 16, signal: stop.signal });
} finally {
  // Busy keep-alive connections would keep the server open.
  server.prependListener("request", (_, response) => response.setHeader("Connection", "close"));
  await once(server.close(), "close"); // first, because open HTTP requests still publish
  await client.close();
}
