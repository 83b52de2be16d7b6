// Connects lines of JSON on standard input and output to the topics of an AMQP 1.0 broker.
const readline = require("node:readline");
const rhea = require("rhea");

const [host, port, key] = process.argv.slice(2);
const connection = rhea.connect({ host, port, reconnect: false });
const sender = connection.open_sender({ target: { address: key, capabilities: ["topic"] } });
const receiver = connection.open_receiver({ source: { address: key, capabilities: ["topic"] } });

receiver.on("receiver_open", () => console.log("ready"));
receiver.on("message", ({ message: got }) => {
  const body = String(got.body.content ?? got.body);
  const properties = [got.content_type, got.correlation_id?.toString(), got.application_properties ?? {}];
  console.log(JSON.stringify([got.to, body, ...properties]));
});
readline.createInterface({ input: process.stdin }).on("line", (line) => {
  const [to, text, content_type, correlation_id, application_properties] = JSON.parse(line);
  const body = rhea.message.data_section(Buffer.from(text));
  sender.send({ to, body, content_type, correlation_id, application_properties });
});
