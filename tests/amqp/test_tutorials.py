"""The patterns of RabbitMQ's six tutorials, with pika."""

from tests.amqp.client import text


def test_hello_world(client, connect):
    sender = connect(confirms=False)
    queue = sender.queue()
    sender.publish(queue, ["hello"])
    sender.connection.close()
    assert (
        text(client.receive(client.consume(client.queue(name=queue), auto_ack=True), 1)) == "hello"
    )


def test_work_queue(client, connect):
    queue = client.queue(queue_type="quorum")
    client.publish(queue, "abc", delivery_mode=2)
    stuck, worker = connect(), connect()
    for each in stuck, worker:
        each.channel.basic_qos(prefetch_count=1)
    stuck.receive(stuck.consume(queue), 1)
    inbox = worker.consume(queue)
    for count in 1, 2:
        worker.channel.basic_ack(worker.receive(inbox, count)[-1].tag)
    stuck.connection.close()
    assert text(worker.receive(inbox, 3)) == "bca"
    assert [each.method.redelivered for each in inbox] == [False, False, True]


def test_publish_and_subscribe(client, connect):
    exchange, readers = client.exchange("fanout"), [connect(), connect()]
    inboxes = {each: each.consume(each.bound(exchange), auto_ack=True) for each in readers}
    client.publish("", "abc", exchange)
    assert [text(each.receive(inboxes[each], 3)) for each in readers] == ["abc", "abc"]


def test_routing(client, other):
    exchange = client.exchange()
    inbox = other.consume(other.bound(exchange, "warning", "error"), auto_ack=True)
    for key in "info", "error", "warning":
        client.publish(key, key[0], exchange)
    assert text(other.receive(inbox, 2)) == "ew"


def test_topics(client, other):
    exchange = client.exchange("topic")
    inbox = other.consume(other.bound(exchange, "disk.#", "*.error"), auto_ack=True)
    for body, key in {"a": "disk.error", "b": "net.info", "c": "net.error", "d": "disk"}.items():
        client.publish(key, body, exchange)
    assert text(other.receive(inbox, 3)) == "acd"


def test_remote_procedure_call(client, other):
    requests, replies = other.queue(), client.queue("exclusive")
    inbox = client.consume(replies, auto_ack=True)
    client.publish(requests, reply_to=replies, correlation_id="7")
    [(_, asked, body)] = other.receive(other.consume(requests), 1)
    other.publish(asked.reply_to, [body.upper()], correlation_id=asked.correlation_id)
    [reply] = client.receive(inbox, 1)
    assert (reply.body, reply.properties.correlation_id) == (b"A", "7")
