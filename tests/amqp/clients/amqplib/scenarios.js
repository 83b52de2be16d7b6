// The scenarios of test_libraries.py with amqplib. Each returns what it observes.
import { EventEmitter, on, once } from "node:events";
import amqp from "amqplib";

const [scenario, name, ...urls] = process.argv.slice(2);
const [first, second] = await Promise.all(urls.map((url) => amqp.connect(url)));
const sender = await first.createConfirmChannel();
const receiver = await second.createChannel();

const declare = (options) => receiver.assertQueue(name, options);
const temporary = async (channel) => (await channel.assertQueue("", { exclusive: true })).queue;
const send = (body, options) => sender.sendToQueue(name, Buffer.from(body), options);

// Starts a consumer, and returns a function that waits for its next message.
async function consume(channel, queue, noAck = true) {
  const emitter = new EventEmitter();
  const messages = on(emitter, "message");
  await channel.consume(queue, (message) => emitter.emit("message", message), { noAck });
  return async () => (await messages.next()).value[0];
}

async function route(type, patterns, keys, expected, queues = 1) {
  await sender.assertExchange(name, type, { durable: false });
  const readers = [];
  while (readers.length < queues) {
    const queue = await temporary(receiver);
    for (const pattern of patterns.split(" ")) await receiver.bindQueue(queue, name, pattern);
    readers.push(await consume(receiver, queue));
  }
  for (const key of keys.split(" ")) sender.publish(name, key, Buffer.from(key));
  const seen = [];
  for (const receive of readers) {
    for (let i = 0; i < expected; i++) seen.push((await receive()).content);
  }
  return seen;
}

async function call(replyTo) {
  await declare();
  const nextReply = await consume(sender, replyTo);
  const nextRequest = await consume(receiver, name);
  send("ping", { replyTo, correlationId: "7" });
  const { content, properties } = await nextRequest();
  const answer = Buffer.from(content.toString().toUpperCase());
  receiver.sendToQueue(properties.replyTo, answer, { correlationId: properties.correlationId });
  const reply = await nextReply();
  return [reply.content, reply.properties.correlationId];
}

const scenarios = {
  async hello() {
    await declare();
    send("hello");
    const receive = await consume(receiver, name);
    return [(await receive()).content];
  },
  async work() {
    await declare({ arguments: { "x-queue-type": "quorum" } });
    for (const body of "abc") send(body, { persistent: true });
    await Promise.all([sender.waitForConfirms(), sender.prefetch(1), receiver.prefetch(1)]);
    const stuck = await consume(sender, name, false);
    const seen = [(await stuck()).content];
    const receive = await consume(receiver, name, false);
    while (seen.length < 3) {
      const message = await receive();
      seen.push(message.content);
      receiver.ack(message);
    }
    await sender.close();
    const again = await receive();
    return [...seen, again.content, again.fields.redelivered];
  },
  fanout: () => route("fanout", "unused", "a b", 2, 2),
  routing: () => route("direct", "warning error", "info error warning", 2),
  topics: () => route("topic", "disk.# *.error", "disk.error net.info net.error disk", 3),
  rpc: async () => call(await temporary(sender)),
  direct_reply: () => call("amq.rabbitmq.reply-to"),
  async confirms() {
    send("early", { mandatory: true });
    const [returned] = await once(sender, "return");
    await declare();
    for (let i = 0; i < 500; i++) send("a");
    await sender.waitForConfirms();
    return [returned.fields.replyCode, (await declare()).messageCount];
  },
  async dead_letter() {
    await declare({ deadLetterExchange: "" });
    const receive = await consume(receiver, name, false);
    send("a");
    receiver.reject(await receive(), false);
    const { content, properties } = await receive();
    const [death] = properties.headers["x-death"];
    return [content, death.reason, death.count];
  },
  async refusal() {
    await declare();
    receiver.on("error", () => {}); // The rejected promise has the same error.
    const code = await declare({ maxLength: 1 }).catch((error) => error.code);
    const channel = await second.createChannel();
    return [code, (await channel.checkQueue(name)).messageCount];
  },
};

console.log((await scenarios[scenario]()).join(" "));
await Promise.all([first.close(), second.close()]);
