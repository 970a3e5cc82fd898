// Sends 3,000 messages, which is more than a link's credit and rhea's window, and receives them in order.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import rhea from "rhea";

const count = 3000;
const queue = `t${randomUUID()}`;
// ActiveMQ demands SASL, which rhea uses only with a name.
const username = process.env.AGAINST === "weir" ? undefined : "anonymous";
const connection = rhea.connect({ host: "127.0.0.1", port: Number(process.env.AMQP_PORT), username, reconnect: false });
let [sent, accepted, received] = [0, 0, 0];
connection.on("sendable", ({ sender }) => {
  while (sender.sendable() && sent < count) sender.send({ body: { number: sent++ } });
});
connection.on("accepted", () => ++accepted === count && connection.open_receiver(queue));
connection.on("message", ({ message }) => {
  assert.equal(message.body.number, received++);
  if (received === count) connection.close();
});
connection.open_sender(queue);
process.on("exit", () => assert.equal(received, count));
