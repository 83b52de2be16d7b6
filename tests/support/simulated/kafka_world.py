"""Nodes in virtual time with a listener named "kafka", and connections to it."""

import asyncio
from contextlib import suppress
from dataclasses import replace

from jepsen_like.kafka_wire import request_frame, response_of
from replication.ports import CallFailed
from streamlog.model.settings.address import KAFKA, ListenerConfig, host_of
from streamlog.protocols.kafka.connection import SERVICE
from streamlog.protocols.kafka.messages.fetch import FetchRequest
from streamlog.protocols.kafka.messages.produce import ProduceRequest
from streamlog.protocols.kafka.messages.sasl_authenticate import SaslAuthenticateRequest
from streamlog.protocols.kafka.messages.sasl_handshake import SaslHandshakeRequest
from streamlog.protocols.kafka.service import METHOD
from tests.support.simulated.closed_world import ClosedWorld
from tests.support.simulated.node_world import NodeWorld

PORT = 19_092


class KafkaConnection:
    """Read all the time. `answers` have come and were not taken yet."""

    def __init__(self, world, node):
        self._world, self._sent = world, []
        address = world.node(node).config.listeners[-1].advertised
        self._stream = world.network.connect(address).stream(f"/{SERVICE}/{METHOD}")
        self.answers, self.closed = [], False
        self._reader = world.loop.create_task(self._read())

    async def _read(self):
        last = -1
        with suppress(CallFailed):
            while (frame := await self._stream.receive()) is not None:
                before, last = last, int.from_bytes(frame[:4])
                assert before < last, "answers are out of order"
                request, version = self._sent[last]
                self.answers.append(response_of(request, version, frame))
        self.closed = True

    def send_frame(self, frame):
        with suppress(CallFailed):
            self._world.complete(self._stream.send(frame))

    def send(self, body, version=None):
        """By default in the newest version; a Fetch or Produce that names topics in the last that can."""
        if version is None and isinstance(body, FetchRequest) and any(t.topic for t in body.topics):
            version = 12
        if version is None and isinstance(body, ProduceRequest):
            version = 12
        version = body.VERSIONS[-1] if version is None else version
        self._sent.append((body, version))
        self.send_frame(request_frame(body, version, len(self._sent) - 1, b"test"))

    def answer(self):
        """The next one; None when the connection was closed instead."""
        self._world.wait(lambda: bool(self.answers) or self._reader.done())
        return self.answers.pop(0) if self.answers else self._reader.result()

    def ask(self, body, version=None):
        self.send(body, version)
        return self.answer()

    def sasl(self, mechanism, message):
        assert self.ask(SaslHandshakeRequest(mechanism)).error_code == 0
        return self.ask(SaslAuthenticateRequest(message))

    def bearer(self, token):
        return self.sasl("OAUTHBEARER", f"n,,\x01auth=Bearer {token}\x01\x01".encode())

    def close(self):
        self._stream.cancel()


class KafkaWorld(NodeWorld):
    protocol = KAFKA

    def configured(self, number, config):
        address = f"{host_of(config.advertised or config.bind)}:{PORT}"
        listener = ListenerConfig("kafka", self.protocol, address, address)
        return replace(config, listeners=(*config.listeners, listener))

    def kafka(self, node=1, token=""):
        """A new connection, logged in with the API key or JWT if there is one."""

        async def opening():
            await asyncio.sleep(0)
            return KafkaConnection(self, node)

        connection = self.complete(opening())
        if token:
            assert connection.bearer(token).error_code == 0
        return connection


class ClosedKafkaWorld(KafkaWorld, ClosedWorld):
    pass
