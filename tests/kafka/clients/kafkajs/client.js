// kafkajs as its quick start uses it. ../../test_client_libraries.py describes the commands.
const { Kafka, logLevel } = require('kafkajs')

const [command, bootstrap, topic, ...rest] = process.argv.slice(2)
const password = process.env.PASSWORD
const login = password && { ssl: true, sasl: { mechanism: 'plain', username: 'admin', password } }
const kafka = new Kafka({ brokers: bootstrap.split(','), ...login, logLevel: logLevel.NOTHING })

async function produce(values) {
  const producer = kafka.producer()
  await producer.connect()
  await producer.send({ topic, messages: values.map((value) => ({ value })) })
  await producer.disconnect()
}

async function consume([groupId]) {
  const consumer = kafka.consumer({ groupId })
  consumer.on(consumer.events.CRASH, ({ payload }) => {
    if (!payload.restart) fail(payload.error)
  })
  await consumer.connect()
  await consumer.subscribe({ topic, fromBeginning: true })
  await consumer.run({ eachMessage: async ({ message }) => console.log(message.value.toString()) })
  await new Promise((resolve) => process.stdin.on('end', resolve).resume())
  await consumer.disconnect()
}

// Resets a group to the earliest offsets, and prints what they are.
async function rewind([groupId]) {
  const admin = kafka.admin()
  await admin.connect()
  await admin.resetOffsets({ groupId, topic, earliest: true })
  const [{ partitions }] = await admin.fetchOffsets({ groupId, topics: [topic], resolveOffsets: true })
  partitions.forEach(({ offset }) => console.log(offset))
  await admin.disconnect()
}

function fail(error) {
  console.error(error)
  process.exit(1)
}

const commands = { produce, consume, rewind }
commands[command](rest).then(() => process.exit(0), fail)
