"""An archive holds a Service Bus subscription with a rule, and a session with its state.

These functions use plain AMQP 1.0, because Microsoft's client may run only in an isolated network.
"""

from contextlib import contextmanager

from streamlog.protocols.amqp1.values import Symbol
from tests.compatibility.amqp1_connection import connect
from tests.servicebus.entities import create, entity, sql, topic
from tests.support.simulated.amqp1_world import message

TOPIC, SUBSCRIPTION = "parcels", "parcels/subscriptions/heavy"
SESSION, STATE = "ann", b"\x00step 2\xff"


class _Session:
    """Holds SESSION."""

    def __init__(self, connection):
        self._connection = connection
        self._request("$cbs", "dummy", operation="put-token", type="jwt", name="sb://localhost/")
        self.handle = connection.receiver(
            SUBSCRIPTION, filter={Symbol("com.microsoft:session-filter"): SESSION}
        )

    def _request(self, address, body, **own):
        replies = self._connection.receiver(address)
        self._connection.send(address, message(body, own, message_id="1", reply_to=address))
        return self._connection.receive(replies, 1)[0]

    def manage(self, operation, fields):
        address, body = f"{SUBSCRIPTION}/$management", {"session-id": SESSION} | fields
        return self._request(address, body, operation=f"com.microsoft:{operation}")

    def send(self, *weights):
        for each in weights:
            self._connection.send(TOPIC, message(f"{each} kg", {"weight": each}, group_id=SESSION))

    def receive(self, amount):
        return self._connection.receive(self.handle, amount)


@contextmanager
def _connect(cluster):
    with connect(cluster.listeners["servicebus"][1]) as connection:
        yield (session := _Session(connection))
        connection.detach(session.handle, closed=True)


def fill_servicebus(cluster):
    create(cluster, topic(TOPIC, entity("heavy", sql("weight > 10"), RequiresSession=True)))
    with _connect(cluster) as bus:
        bus.send(11, 1, 12)
        bus.manage("set-session-state", {"session-state": STATE})


def check_servicebus(cluster):
    with _connect(cluster) as bus:
        assert bus.manage("get-session-state", {}) == {"session-state": STATE}
        bus.send(2, 13)
        assert bus.receive(3) == ["11 kg", "12 kg", "13 kg"]
