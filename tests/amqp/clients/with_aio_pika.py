"""The scenarios of test_libraries.py with aio-pika. Each yields what it observes."""

import asyncio

from aio_pika import Message, connect
from aio_pika.exceptions import ChannelPreconditionFailed, PublishError


async def run(scenario, name, first_url, second_url):
    async with await connect(first_url) as first, await connect(second_url) as second:
        sender, receiver = await first.channel(on_return_raises=True), await second.channel()
        steps = getattr(Scenarios(name, sender, receiver), scenario)()
        return " ".join([str(each) async for each in steps])


async def consume(queue, no_ack=True):
    """Start a consumer, and return a function that waits for its next message."""
    inbox = asyncio.Queue()
    await queue.consume(inbox.put, no_ack=no_ack)
    return inbox.get


class Scenarios:
    def __init__(self, name, sender, receiver):
        self.name, self.sender, self.receiver = name, sender, receiver

    def queue(self, arguments=None):
        return self.receiver.declare_queue(self.name, durable=True, arguments=arguments)

    def send(self, body, **properties):
        return self.sender.default_exchange.publish(Message(body.encode(), **properties), self.name)

    async def hello(self):
        receive = await consume(await self.queue())
        await self.send("hello")
        yield (await receive()).body.decode()

    async def work(self):
        queue = await self.queue({"x-queue-type": "quorum"})
        for body in "abc":
            await self.send(body, delivery_mode=2)
        for channel in self.sender, self.receiver:
            await channel.set_qos(1)
        stuck = await consume(await self.sender.get_queue(self.name), no_ack=False)
        yield (await stuck()).body.decode()
        receive = await consume(queue, no_ack=False)
        for _ in range(2):
            async with (await receive()).process() as message:
                yield message.body.decode()
        await self.sender.close()
        message = await receive()
        yield f"{message.body.decode()} {message.redelivered}".lower()

    async def route(self, kind, patterns, keys, expected, queues=1):
        exchange, readers = await self.sender.declare_exchange(self.name, kind), []
        for _ in range(queues):
            queue = await self.receiver.declare_queue(exclusive=True)
            for pattern in patterns.split():
                await queue.bind(self.name, pattern)
            readers.append(await consume(queue))
        for key in keys.split():
            await exchange.publish(Message(key.encode()), key, mandatory=False)
        for receive in readers:
            for _ in range(expected):
                yield (await receive()).body.decode()

    def fanout(self):
        return self.route("fanout", "unused", "a b", 2, queues=2)

    def routing(self):
        return self.route("direct", "warning error", "info error warning", 2)

    def topics(self):
        return self.route("topic", "disk.# *.error", "disk.error net.info net.error disk", 3)

    async def rpc(self, reply_to=None):
        replies = await self.sender.declare_queue(reply_to, exclusive=not reply_to)
        next_reply, next_request = await consume(replies), await consume(await self.queue())
        await self.send("ping", reply_to=replies.name, correlation_id="7")
        request = await next_request()
        answer = Message(request.body.upper(), correlation_id=request.correlation_id)
        await self.receiver.default_exchange.publish(answer, request.reply_to)
        reply = await next_reply()
        yield f"{reply.body.decode()} {reply.correlation_id}"

    def direct_reply(self):
        return self.rpc("amq.rabbitmq.reply-to")

    async def confirms(self):
        try:
            await self.send("early")
        except PublishError as error:
            yield error.frame.reply_code
        await self.queue()
        await asyncio.gather(*(self.send("a") for _ in range(500)))
        yield (await self.queue()).declaration_result.message_count

    async def dead_letter(self):
        queue = await self.queue({"x-dead-letter-exchange": ""})
        receive = await consume(queue, no_ack=False)
        await self.send("a")
        await (await receive()).reject()
        message = await receive()
        [death] = message.headers["x-death"]
        yield f"{message.body.decode()} {death['reason']} {death['count']}"

    async def refusal(self):
        await self.queue()
        try:
            await self.queue({"x-max-length": 1})
        except ChannelPreconditionFailed:
            yield 406
        await self.receiver.reopen()
        yield (await self.queue()).declaration_result.message_count
