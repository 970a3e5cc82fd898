// Passes a text and a large binary body through a WebSocket, as single messages and divided among many.
import assert from "node:assert/strict";
import { randomUUID } from "node:crypto";
import { Client } from "@stomp/stompjs";
import WebSocket from "ws";

Object.assign(globalThis, { WebSocket });
const large = new Uint8Array(2_000_000).fill(255);
for (const splitLargeFrames of [false, true]) {
  const destination = `/queue/t${randomUUID()}`;
  const client = new Client({ brokerURL: process.env.STOMP_URL, reconnectDelay: 0, splitLargeFrames });
  const received = [];
  await new Promise((resolve, reject) => {
    client.onStompError = client.onWebSocketError = reject;
    client.onConnect = () => {
      client.subscribe(destination, (message) => received.push(message) === 2 && resolve());
      client.publish({ destination, body: "ü".repeat(20_000) });
      client.publish({ destination, binaryBody: large });
    };
    client.activate();
  });
  assert.equal(received[0].body, "ü".repeat(20_000));
  assert.deepEqual(received[1].binaryBody, large);
  await client.deactivate();
}
