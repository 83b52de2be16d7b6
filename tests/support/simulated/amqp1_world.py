"""Secured nodes in virtual time, and AMQP 1.0 connections that can send any frame to them."""

import asyncio
from contextlib import suppress
from itertools import count

from replication.ports import CallFailed
from streamlog.protocols.amqp1.errors import Amqp1Error
from streamlog.protocols.amqp1.frames import (
    AMQP_HEADER,
    SASL_HEADER,
    build_composite,
    decode_frame,
    encode_frame,
)
from streamlog.protocols.amqp1.sections import (
    ANNOTATIONS,
    APPLICATION_PROPERTIES,
    DATA,
    VALUE,
    MessageSections,
)
from streamlog.protocols.amqp1.values import Amqp1ValueReader, DescribedValue, encode
from tests.support.simulated.mqtt_world import MqttWorld
from tests.support.simulated.stomp_world import StompWorld


def message(body="m", own=None, notes=None, header=None, **properties):
    parts = (
        build_composite("header", **header or {}),
        DescribedValue(ANNOTATIONS, notes),
        build_composite("properties", **properties),
        DescribedValue(APPLICATION_PROPERTIES, own),
    )
    last = DescribedValue(DATA if isinstance(body, bytes) else VALUE, body)
    return b"".join(encode(each) for each in parts if each.value) + encode(last)


def within(txn_id, outcome=None):
    return (
        build_composite("transactional-state", txn_id=txn_id, outcome=outcome)
        if txn_id
        else outcome
    )


def summary(got):
    """Return a frame or an outcome as text such as "detach not-found: there is no …"."""
    error = getattr(got, "error", None)
    return got.kind + (f" {error.condition.split(':')[-1]}: {error.description}" if error else "")


class Peer:
    """A connection with one session. `answers` has the frames that are not transfers or flows."""

    method = "/AMQP/Connection"

    def __init__(self, world, node):
        address = world.node(node).config.listeners[-1].advertised
        self._world, self.stream = world, world.network.connect(address).stream(self.method)
        self.answers, self.flows, self.messages, self.counts = [], [], [], {}
        self.beats = self.transfers = self.largest = 0
        self.window, self.handles, self.ids, self.may_read = (
            1 << 30,
            count(),
            count(),
            asyncio.Event(),
        )
        self.may_read.set()
        self._pieces, self.reader = b"", world.loop.create_task(self._read())

    async def _read(self):
        rest = bytearray()
        with suppress(CallFailed):
            while await self.may_read.wait() and (piece := await self.stream.receive()):
                rest += piece
                while (
                    8
                    <= (size := 8 if rest[:4] == b"AMQP" else int.from_bytes(rest[:4]))
                    <= len(rest)
                ):
                    data, rest[:size], self.largest = (
                        bytes(rest[:size]),
                        b"",
                        max(self.largest, size),
                    )
                    if data[:4] != b"AMQP":
                        self._keep(*decode_frame(data)[1:])

    def _keep(self, got, payload):
        if got is None:
            self.beats += 1
        elif got.kind != "transfer":
            (self.flows if got.kind == "flow" else self.answers).append(got)
            if getattr(got, "drain", None):
                self.counts[got.handle] = got.delivery_count
        else:
            self.transfers += 1
            self._pieces += payload
            if not got.more:
                data, self._pieces = self._pieces, b""
                got.parts = MessageSections(data)
                with suppress(Amqp1Error):  # A node passes a body on without decoding it.
                    got.body = (
                        got.parts.body
                        and Amqp1ValueReader(data, got.parts.body[0].value_at).read_value()
                    )
                self.counts[got.handle] = self.counts.get(got.handle, 0) + 1
                self.messages.append(got)

    def write(self, data):
        with suppress(CallFailed):
            self._world.complete(self.stream.send(data))
        return self

    def tell(self, *parts, **fields):
        return self.write(encode_frame(0, *parts, **fields))

    def next(self):
        """Return the next answer, or None if the node has hung up."""
        self._world.wait(lambda: bool(self.answers) or self.reader.done())
        return self.answers.pop(0) if self.answers else self.reader.result()

    def ask(self, *parts, **fields):
        return summary(self.tell(*parts, **fields).next())

    def log_in(self, secret, user="", mechanism="PLAIN"):
        self.write(SASL_HEADER).next()
        response = f"\0{user}\0{secret}".encode()
        return self.tell("sasl-init", mechanism=mechanism, response=response).next().code

    def open(self, container_id="c", **fields):
        """Open the connection and its session. Return the peer, or the summary of the refusal."""
        assert self.write(AMQP_HEADER).ask("open", container_id=container_id, **fields) == "open"
        answer = self.ask("begin", next_outgoing_id=0, incoming_window=0, outgoing_window=0)
        return self if answer == "begin" else answer

    def attach(self, name="n", **fields):
        """Return the link's handle, or the summary of its refusal."""
        is_receiver, handle = "source" in fields, next(self.handles)
        got = self.tell(
            "attach", name=name, handle=handle, is_receiver=is_receiver, **fields
        ).next()
        self.terminus = got.source if is_receiver else got.target
        return handle if self.terminus else summary(self.next())

    def sender(self, address="q", **target):
        return self.attach(target=build_composite("target", address=address, **target))

    def receiver(self, address="q", credit=100, link=None, **source):
        handle = self.attach(
            source=build_composite("source", address=address, **source), **link or {}
        )
        if credit and isinstance(handle, int):
            self.flow(handle, credit)
        return handle

    def flow(self, handle=None, credit=None, **fields):
        known = {"next_incoming_id": self.transfers, "delivery_count": self.counts.get(handle)}
        known |= {"incoming_window": self.window, "next_outgoing_id": 0, "outgoing_window": 0}
        return self.tell("flow", handle=handle, link_credit=credit, **known | fields)

    def transfer(self, handle, data, **fields):
        fields["delivery_id"] = next(self.ids)
        for at in range(0, len(data), step := 100_000):
            self.tell(
                "transfer",
                data[at : at + step],
                handle=handle,
                more=at + step < len(data),
                **fields,
            )
            fields = {}
        return self

    def send(self, handle, *parts, txn=None, **given):
        """Send a message, and return the summary of its outcome."""
        got = self.transfer(handle, message(*parts, **given), state=within(txn)).next()
        return summary(getattr(got, "state", got))

    def fill(self, bodies, address="q", **given):
        handle = self.sender(address)
        assert {self.send(handle, each, **given) for each in bodies} == {"accepted"}
        return self

    def settle(self, messages, outcome="accepted", *, txn=None, settled=True, **fields):
        ids = {"first": messages[0].delivery_id, "last": messages[-1].delivery_id}
        state = within(txn, build_composite(outcome, **fields))
        return self.tell("disposition", is_receiver=True, settled=settled, state=state, **ids)

    def declare(self):
        self.coordinator = self.attach(target=build_composite("coordinator"))
        return (
            self.transfer(self.coordinator, message(build_composite("declare"))).next().state.txn_id
        )

    def discharge(self, txn, *, fail=False):
        return self.send(self.coordinator, build_composite("discharge", txn_id=txn, fail=fail))

    def take(self, seconds=0.5):
        self._world.run(seconds)
        taken, self.messages = self.messages, []
        return taken

    def texts(self, seconds=0.5):
        """Return the bodies, each followed by a star for each failed delivery."""
        return "".join(e.body + "*" * e.parts.header.delivery_count for e in self.take(seconds))


class Amqp1World(StompWorld, MqttWorld):
    protocol, mqtt_protocol = "amqp-tls", "mqtt-tls"
    peer_class = Peer

    def configured(self, number, config):
        return MqttWorld.configured(self, number, super().configured(number, config))

    def peer(self, node=1):
        """Return a connection that has sent nothing yet."""

        async def opening():
            await asyncio.sleep(0)
            return self.peer_class(self, node)

        return self.complete(opening())

    def amqp1(self, key=None, node=1, **fields):
        """Return a client that has logged in with an API key, by default the admin's."""
        peer = self.peer(node)
        assert peer.log_in(key or self.admin) == 0
        return peer.open(**fields)

    def left(self, queue="q", node=1):
        """Take the messages that are ready in a queue."""
        return b"".join(self.connect(node).drain(queue)).decode()
