"""Nodes in virtual time with an AMQP listener, and connections that can send any frame to it."""

import asyncio
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace

from replication.ports import CallFailed
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.settings.address import AMQP, ListenerConfig, host_of
from streamlog.protocols.amqp import methods
from streamlog.protocols.amqp.content import (
    decode_envelope,
    encode_content_frames,
    encode_properties,
)
from tests.support.simulated.closed_world import ClosedWorld
from tests.support.simulated.node_world import NodeWorld

CLIENT = {"capabilities": {"consumer_cancel_notify": True, "connection.blocked": True}}


def method(name, channel=1, **given):
    """Return the frame of a method, with empty values for the arguments that are not given."""
    values = [
        given.pop(field, {"s": "", "S": b"", "F": {}}.get(kind, 0))
        for field, kind in methods.METHODS[name].fields
        if field != "_"
    ]
    assert not given
    return methods.encode_method_frame(channel, name, *values)


def message(key="q", body=b"m", channel=1, exchange="", mandatory=False, **properties):
    start = method(
        "basic.publish", channel, exchange=exchange, routing_key=key, mandatory=mandatory
    )
    encoded = encode_properties(Envelope("", "", properties, properties.pop("headers", None)))
    return start + encode_content_frames(channel, encoded, body, 100_000)


class AmqpConnection:
    """`received` has the methods that were not taken yet, each with its content if it has any."""

    def __init__(self, world, node):
        address = world.node(node).config.listeners[-1].advertised
        self._world, self._stream = world, world.network.connect(address).stream("/AMQP/Connection")
        self.received, self.heartbeats, self.rest = [], 0, bytearray()
        self.may_read = asyncio.Event()
        self.may_read.set()
        self.reader = world.loop.create_task(self._read())

    async def _read(self):
        with suppress(CallFailed, EOFError):
            while True:
                channel, payload = await self._frame()
                name, arguments = methods.decode_method(payload)
                got = SimpleNamespace(name=name, channel=channel, body=b"", **arguments)
                if name in {"basic.deliver", "basic.return", "basic.get-ok"}:
                    _, header = await self._frame()
                    got.properties = decode_envelope("", "", header[12:]).properties
                    while len(got.body) < int.from_bytes(header[4:12]):
                        got.body += (await self._frame())[1]
                self.received.append(got)

    async def _frame(self):
        while True:
            while len(self.rest) < (stop := 8 + int.from_bytes(self.rest[3:7])):
                await self.may_read.wait()
                if (piece := await self._stream.receive()) is None:
                    raise EOFError
                self.rest += piece
            frame, self.rest[:stop] = bytes(self.rest[:stop]), b""
            if frame[0] != methods.HEARTBEAT:
                return int.from_bytes(frame[1:3]), frame[7:-1]
            self.heartbeats += 1

    def send(self, *pieces):
        with suppress(CallFailed):
            for piece in pieces:
                self._world.complete(self._stream.send(piece))

    def next(self):
        """Return the next method, or None if the node has hung up."""
        self._world.wait(lambda: bool(self.received) or self.reader.done())
        return self.received.pop(0) if self.received else self.reader.result()

    def ask(self, name, channel=1, **arguments):
        self.send(method(name, channel, **arguments))
        return self.next()

    def ok(self, name, channel=1, **arguments):
        answer = self.ask(name, channel, **arguments)
        assert answer.name == f"{name}-ok", answer
        return answer

    def closing(self):
        """Skip to the next `close`, and return it as in "channel 404 NOT_FOUND - …"."""
        while not (got := self.next()).name.endswith(".close"):
            pass
        return f"{got.name.removesuffix('.close')} {got.reply_code} {got.reply_text}"

    def log_in(self, user="guest", secret="guest", **start):
        self.send(methods.PROTOCOL_HEADER)
        assert self.next().name == "connection.start"
        start = {"mechanism": "PLAIN", "response": f"\0{user}\0{secret}".encode(), **start}
        return self.ask("connection.start-ok", 0, client_properties=CLIENT, **start)

    def drop(self):
        self._stream.cancel()


class AmqpWorld(NodeWorld):
    protocol = AMQP

    def configured(self, number, config):
        address = f"{host_of(config.advertised or config.bind)}:5672"
        listener = ListenerConfig("amqp", self.protocol, address, address)
        return replace(config, listeners=(*config.listeners, listener))

    def socket(self, node=1):
        """Return a connection that has sent nothing yet."""

        async def opening():
            await asyncio.sleep(0)
            return AmqpConnection(self, node)

        return self.complete(opening())

    def amqp(self, user="guest", secret="guest", node=1, **tune):
        """Return an open connection with the open channel 1."""
        connection = self.socket(node)
        assert (answer := connection.log_in(user, secret)).name == "connection.tune", answer
        connection.send(method("connection.tune-ok", 0, **tune))
        connection.ok("connection.open", 0, virtual_host="/")
        connection.ok("channel.open")
        return connection


class SecuredAmqpWorld(AmqpWorld, ClosedWorld):
    pass
