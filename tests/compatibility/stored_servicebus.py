"""An archive holds a Service Bus subscription with a rule, and a session with its state.

These functions use plain AMQP 1.0, because Microsoft's client may run only in an isolated network.
"""

import socket
from contextlib import contextmanager
from itertools import count

from streamlog.protocols.amqp1.frames import (
    AMQP_HEADER,
    SASL_HEADER,
    compose,
    decode_frame,
    encode_frame,
)
from streamlog.protocols.amqp1.sections import Sections
from streamlog.protocols.amqp1.values import Reader, Symbol
from tests.servicebus.entities import create, entity, sql, topic
from tests.support.processes.node_processes import WAIT_SECONDS
from tests.support.simulated.amqp1_world import message

TOPIC, SUBSCRIPTION = "parcels", "parcels/subscriptions/heavy"
SESSION, STATE = "ann", b"\x00step 2\xff"
WINDOWS = {"next_outgoing_id": 0, "incoming_window": 1_000, "outgoing_window": 1_000}


class _Connection:
    """Performs one operation at a time, and holds SESSION."""

    def __init__(self, stream):
        self._stream, self._handles, self._ids = stream, count(), count()
        self._greet(SASL_HEADER)
        self._write("sasl-init", mechanism="ANONYMOUS")
        self._read("sasl-outcome")
        self._greet(AMQP_HEADER)
        self._write("open", container_id="archive")
        self._write("begin", **WINDOWS)
        self._request("$cbs", "dummy", operation="put-token", type="jwt", name="sb://localhost/")
        self._session = self._receiver(
            SUBSCRIPTION, filter={Symbol("com.microsoft:session-filter"): SESSION}
        )

    def _greet(self, header):
        self._stream.write(header)
        self._stream.flush()
        assert self._stream.read(len(header)) == header

    def _write(self, *parts, **fields):
        self._stream.write(encode_frame(0, *parts, **fields))
        self._stream.flush()

    def _read(self, kind):
        """Return the next frame of one kind, and its payload."""
        while True:
            size = self._stream.read(4)
            _, frame, payload = decode_frame(size + self._stream.read(int.from_bytes(size) - 4))
            error = getattr(frame, "error", None)
            assert not error, error.description
            if frame and frame.kind == kind:
                return frame, payload

    def _attach(self, **fields):
        handle = next(self._handles)
        self._write("attach", name=str(handle), handle=handle, **fields)
        self._read("attach")
        return handle

    def _receiver(self, address, **fields):
        source = compose("source", address=address, **fields)
        target = compose("target", address=address)
        return self._attach(is_receiver=True, source=source, target=target)

    def _send(self, address, data):
        handle = self._attach(is_receiver=False, target=compose("target", address=address))
        self._write("transfer", data, handle=handle, delivery_id=next(self._ids))
        assert self._read("disposition")[0].state.kind == "accepted"

    def _receive(self, handle, amount):
        self._write("flow", handle=handle, link_credit=amount, **WINDOWS)
        payloads = [self._read("transfer")[1] for _ in range(amount)]
        return [Reader(each, Sections(each).body[0].value_at).value() for each in payloads]

    def _request(self, address, body, **own):
        replies = self._receiver(address)
        self._send(address, message(body, own, message_id="1", reply_to=address))
        return self._receive(replies, 1)[0]

    def manage(self, operation, fields):
        address, body = f"{SUBSCRIPTION}/$management", {"session-id": SESSION} | fields
        return self._request(address, body, operation=f"com.microsoft:{operation}")

    def send(self, *weights):
        for each in weights:
            self._send(TOPIC, message(f"{each} kg", {"weight": each}, group_id=SESSION))

    def receive(self, amount):
        return self._receive(self._session, amount)

    def close(self):
        self._write("detach", handle=self._session, closed=True)
        self._read("detach")


@contextmanager
def _connect(cluster):
    address = cluster.listeners["servicebus"][1].split(":")
    with socket.create_connection(address, WAIT_SECONDS) as plain, plain.makefile("rwb") as stream:
        yield (connection := _Connection(stream))
        connection.close()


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
