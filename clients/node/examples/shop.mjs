import { Client } from "weir-client";

const client = new Client(); // finds the address, the CA and the token in its environment
await client.publish("orders", "two coffees", { key: "customer-7", messageId: "order-2" });
await client.subscribe("mailer", (message) => console.log(message.text()));
