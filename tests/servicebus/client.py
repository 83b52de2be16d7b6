"""Connects Microsoft's client with dummy credentials, and shortens its most common calls."""

from datetime import UTC, datetime, timedelta

from azure.servicebus import ServiceBusClient, ServiceBusMessage

from tests.support.brokers import WAIT_S
from tests.support.processes.isolated import require_isolation


def connection_string(cluster, node):
    require_isolation()
    return (
        f"Endpoint=sb://{cluster.listeners['servicebus'][node]};SharedAccessKeyName=dummy;"
        "SharedAccessKey=dummy;UseDevelopmentEmulator=true"
    )


def service_bus(cluster, node, kind=ServiceBusClient, retries=0):
    """Return a client of one node. By default it repeats no call, which could hide a fault."""
    return kind.from_connection_string(
        connection_string(cluster, node), retry_total=retries, try_timeout=WAIT_S
    )


def messages(bodies, **properties):
    return [ServiceBusMessage(each, **properties) for each in bodies]


def send(bus, name, batch):
    """Send to a queue or a topic. The client addresses both in the same way."""
    with bus.get_queue_sender(name) as sender:
        sender.send_messages(batch)


def take(receiver, count=1):
    """Wait for exactly this many messages, and return them without settling them."""
    taken = []
    while len(taken) < count:
        more = receiver.receive_messages(count - len(taken), max_wait_time=WAIT_S)
        assert more, f"Only {len(taken)} of {count} messages arrived."
        taken += more
    return taken


def text(received):
    return "".join(map(str, received))


def remaining(receiver):
    """Return the joined bodies of an entity's messages, including the locked ones."""
    return text(receiver.peek_messages(100, sequence_number=1))


def in_seconds(seconds):
    return datetime.now(UTC) + timedelta(seconds=seconds)
