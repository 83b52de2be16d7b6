"""A blocking AMQP 1.0 connection, for the archives and the soak."""

import socket
from collections import Counter
from contextlib import contextmanager
from itertools import count

from streamlog.protocols.amqp1.frames import (
    AMQP_HEADER,
    SASL_HEADER,
    build_composite,
    decode_frame,
    encode_frame,
)
from streamlog.protocols.amqp1.sections import MessageSections
from streamlog.protocols.amqp1.values import Amqp1ValueReader
from tests.support.processes.node_processes import WAIT_SECONDS

WINDOWS = {"next_outgoing_id": 0, "incoming_window": 1_000, "outgoing_window": 1_000}


class Connection:
    """Performs one operation at a time, and raises AssertionError if the node reports an error."""

    def __init__(self, stream):
        self._stream, self._handles, self._ids = stream, count(), count()
        self._transfers, self._counts = 0, Counter()
        self._greet(SASL_HEADER)
        self._write("sasl-init", mechanism="ANONYMOUS")
        self._read("sasl-outcome")
        self._greet(AMQP_HEADER)
        self._write("open", container_id="archive")
        self._write("begin", **WINDOWS)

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
            self._transfers += bool(frame and frame.kind == "transfer")
            if frame and frame.kind == kind:
                return frame, payload

    def _attach(self, name=None, **fields):
        handle = next(self._handles)
        self._write("attach", name=name or str(handle), handle=handle, **fields)
        self._read("attach")
        return handle

    def receiver(self, address, name=None, **fields):
        """Attach a link whose source has these fields, and return its handle."""
        source = build_composite("source", address=address, **fields)
        target = build_composite("target", address=address)
        return self._attach(name, is_receiver=True, source=source, target=target)

    def sender(self, address):
        return self._attach(is_receiver=False, target=build_composite("target", address=address))

    def send(self, address, data):
        self.transfer(self.sender(address), data)

    def transfer(self, handle, data):
        self._write("transfer", data, handle=handle, delivery_id=next(self._ids))
        assert self._read("disposition")[0].state.kind == "accepted"

    def receive(self, handle, amount):
        self._write("flow", handle=handle, link_credit=amount, **WINDOWS)
        payloads = [self._read("transfer")[1] for _ in range(amount)]
        return [
            Amqp1ValueReader(each, MessageSections(each).body[0].value_at).read_value()
            for each in payloads
        ]

    def accepting(self, handle):
        """Yield the next message of a link, and accept it afterwards."""
        counts = {"next_incoming_id": self._transfers, "delivery_count": self._counts[handle]}
        self._write("flow", handle=handle, link_credit=1, **WINDOWS, **counts)
        frame, payload = self._read("transfer")
        self._counts[handle] += 1
        yield Amqp1ValueReader(payload, MessageSections(payload).body[0].value_at).read_value()
        outcome = {"settled": True, "state": build_composite("accepted")}
        self._write("disposition", is_receiver=True, first=frame.delivery_id, **outcome)

    def detach(self, handle, *, closed):
        self._write("detach", handle=handle, closed=closed)
        self._read("detach")


@contextmanager
def connect(address):
    with (
        socket.create_connection(address.split(":"), WAIT_SECONDS) as plain,
        plain.makefile("rwb") as stream,
    ):
        yield Connection(stream)
