// Uses stomp.js as a web page does, and prints what it saw. Arguments: URL TOPIC.
import { Client } from "@stomp/stompjs";
import { WebSocket } from "ws";

globalThis.WebSocket = WebSocket;
const [brokerURL, destination] = process.argv.slice(2);
const client = new Client({
  brokerURL,
  connectHeaders: { login: "guest", passcode: "guest" },
  reconnectDelay: 0,
  heartbeatIncoming: 1000,
  heartbeatOutgoing: 60000,
  heartbeatToleranceMultiplier: 60,
});
const next = (event) => new Promise((resolve) => (client[event] = resolve));
let heard;
const heartBeat = new Promise((resolve) => (heard = resolve));
client.debug = (line) => line === "<<< PONG" && heard("heart-beat");

client.activate();
const seen = [(await next("onConnect")).headers.version];
client.subscribe(destination, (message) => client.onMessage(message), { ack: "client" });
client.publish({ destination, body: "21 °C", headers: { own: "a:b" } });
const first = await next("onMessage");
first.nack();
const again = await next("onMessage");
seen.push(first.body, first.headers.own, again.headers.redelivered);

const transaction = client.begin();
const headers = { transaction: transaction.id };
again.ack(headers);
client.publish({ destination, headers, binaryBody: Uint8Array.of(0, 255) });
transaction.commit();
seen.push([...(await next("onMessage")).binaryBody], await heartBeat);
await client.deactivate();
console.log(JSON.stringify(seen));
