// Runs everyday scenarios with MQTT.js, and prints what each of them received as JSON.
// The arguments are the protocol level, an unused topic, and the URLs of the nodes.
import { on } from "node:events";
import mqtt from "mqtt";

const [level, prefix, ...urls] = process.argv.slice(2);
let connections = 0;

async function connect(options = {}) {
  const url = urls[connections++ % urls.length];
  const client = mqtt.connect(url, { protocolVersion: +level, reconnectPeriod: 0, ...options });
  const messages = on(client, "message");
  client.packet = async () => (await messages.next()).value[2];
  client.text = async () => String((await client.packet()).payload);
  client.isResumed = (await on(client, "connect").next()).value[0].sessionPresent;
  return client;
}

async function subscriber(filter, options) {
  const client = await connect(options);
  await client.subscribeAsync(filter, { qos: 2 });
  return client;
}

const sender = await connect({ autoAssignTopicAlias: true });
const scenarios = {
  async qos(topic) {
    const reader = await subscriber(`${topic}/#`);
    const received = [];
    for (const qos of [0, 1, 2]) {
      await sender.publishAsync(topic, "a".repeat(1000 * qos), { qos });
      const packet = await reader.packet();
      received.push([packet.qos, packet.payload.length]);
    }
    return received;
  },
  async retained(topic) {
    await sender.publishAsync(topic, "on", { qos: 1, retain: true });
    return (await subscriber(topic)).text();
  },
  async will(topic) {
    const watcher = await subscriber(topic);
    await (await connect({ will: { topic, payload: "gone", qos: 1 } })).endAsync(true);
    return watcher.text();
  },
  async resume(topic) {
    const session = { clientId: topic, clean: false, properties: { sessionExpiryInterval: 600 } };
    await (await subscriber(topic, session)).endAsync();
    await sender.publishAsync(topic, "missed", { qos: 2 });
    const awake = await connect(session);
    return [awake.isResumed, await awake.text()];
  },
  async shared(topic) {
    const workers = [await subscriber(`$share/g/${topic}`), await subscriber(`$share/g/${topic}`)];
    for (const body of "ab") await sender.publishAsync(topic, body, { qos: 1 });
    return (await Promise.all(workers.map((each) => each.text()))).sort();
  },
  async properties(topic) {
    const reader = await subscriber(topic);
    const properties = { responseTopic: "a/b", userProperties: { unit: ["C", "K"] } };
    await sender.publishAsync(topic, "?", { qos: 1, properties });
    return (await reader.packet()).properties ?? null;
  },
};

const results = {};
for (const [name, run] of Object.entries(scenarios)) results[name] = await run(`${prefix}/${name}`);
process.stdout.write(JSON.stringify(results), () => process.exit());
