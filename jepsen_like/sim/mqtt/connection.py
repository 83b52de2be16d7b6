"""This module is the client's side of one MQTT connection, and checks the rules that hold within it."""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from math import inf
from typing import Final

from jepsen_like.sim.cluster import MQTT_PORT
from jepsen_like.sim.messaging.evidence import Change
from jepsen_like.sim.messaging.stage import Stage
from jepsen_like.sim.mqtt import evidence as seen
from jepsen_like.sim.mqtt import packets
from replication.ports import CallFailed

UNAVAILABLE: Final = (3, 0x88, 0x89, 0x8B, 0x8E)
"""The reason codes for a server that is unavailable, busy or stopping, and for a takeover."""
QUOTA_EXCEEDED: Final = 0x97
"""The hub refuses messages with this code while its disks are full."""


@dataclass(slots=True)
class Load:
    """The state that all devices of a simulation share."""

    stage: Stage
    rng: random.Random
    defects: list[str]
    login: tuple[str, ...]
    evidence: seen.Evidence
    counts: Counter[str] = field(default_factory=Counter)
    connections: list[Connection] = field(default_factory=list)


@dataclass(slots=True)
class SessionState:
    """The state that a client keeps between connections (MQTT 5, section 4.1)."""

    receiver: seen.Receiver
    name: str = ""
    """The client id, if the state outlasts a connection."""
    outgoing: dict[int, seen.Message] = field(default_factory=dict)
    """The messages that wait for PUBACK, PUBREC or PUBCOMP, by packet id."""
    incoming: set[int] = field(default_factory=set)
    """The packet ids that wait for PUBREL."""


class Connection:
    """A connection to a random node. It always uses the lowest free packet id."""

    def __init__(self, load: Load, client_id: str, terms: seen.Terms, state: SessionState) -> None:
        self._load, self._rng, self._terms, self.state = load, load.rng, terms, state
        host, self._loop = self._rng.choice(load.stage.hosts()), load.stage.process.loop
        self.name = f"{client_id}#{load.evidence.moment + 1}@{host}"
        began = self._note(f"connects with {terms}")
        self.visit = load.evidence.visits[began] = seen.Visit(client_id, terms, began)
        if terms.will_qos:
            will = seen.Message(began, self.name, seen.WILLS, terms.will_qos)
            load.evidence.messages[began] = will
        self.changes: dict[int, tuple[str, Change]] = {}
        self._unanswered: set[int] = set()
        """The packet ids that count towards this client's Receive Maximum."""
        self._replies: list[tuple[int, int]] = []
        self._output: asyncio.Queue[bytes] = asyncio.Queue()
        self._send = self._output.put_nowait
        self._send(packets.connect(client_id, terms, began, load.login))
        self._channel = load.stage.process.network.connect(f"{host}:{MQTT_PORT}")
        self._stream = self._channel.stream("/MQTT/Connection")
        self._tasks = [load.stage.spawn(self._read()), load.stage.spawn(self._write())]
        self.on_accepted: Callable[[], None] = lambda: None
        self.on_closed: Callable[[], None] = lambda: None
        load.connections.append(self)

    @property
    def is_open(self) -> bool:
        """Whether the node has accepted the connection, and neither side has ended it."""
        return self.visit.accepted < self.visit.ended == inf and not self.visit.has_said_goodbye

    def publish(
        self, topic: str, qos: int, *, retain: bool = False, is_empty: bool = False
    ) -> None:
        """Send a new message."""
        if self.visit.is_resumed and not self.state.name:
            qos = min(qos, 1)  # The session may hold packet ids that this client does not know.
        packet_id = self._free_id() if qos else 0
        number = self._note(f"publishes to {topic}, QoS {qos}, id {packet_id}{', retain' * retain}")
        publisher = (qos and self.state.name) or self.name
        message = seen.Message(number, publisher, topic, qos, retain, is_empty)
        self._load.evidence.messages[number] = message
        if qos:
            self.state.outgoing[packet_id] = message
        self._transmit(packet_id, message)

    def change(self, topic_filter: str, *, subscribes: bool) -> None:
        """Subscribe or unsubscribe."""
        began = self._note(f"{'subscribes to' if subscribes else 'leaves'} {topic_filter}")
        change, receiver = Change(subscribes, 0, began), self.state.receiver
        key = seen.STEADY if topic_filter == seen.SHARED else topic_filter
        receiver.changes.setdefault(key, []).append(change)
        self.changes[packet_id := self._free_id()] = topic_filter, change
        qos = receiver.qos if subscribes else None
        self._send(packets.change(self._terms, packet_id, topic_filter, qos))

    def say_goodbye(self) -> None:
        """Send DISCONNECT, after which the node closes the connection."""
        self._note("disconnects")
        self.visit.has_said_goodbye = True
        self._send(packets.packet(packets.DISCONNECT))

    def drop(self, *, silently: bool = False) -> None:
        """Stop using the connection. If that happens silently, the node still sees it as open."""
        if self.visit.ended == inf:
            self.visit.ended = self._note("falls silent" if silently else "is closed")
            self._load.connections.remove(self)
            if not silently:
                self._stream.cancel()

    def _note(self, what: str) -> int:
        self._load.evidence.moment = moment = self._load.evidence.moment + 1
        self._load.stage.trace.add(self.name, f"#{moment} {what}")
        return moment

    def _require(self, condition: object, violation: str) -> None:
        if not condition:
            self._load.defects.append(f"{violation}: {self.name} at #{self._note(violation)}")

    def _free_id(self) -> int:
        return next(n for n in count(1) if n not in self.state.outgoing and n not in self.changes)

    def _transmit(self, packet_id: int, message: seen.Message) -> None:
        if message.acknowledged < inf:
            self._send(packets.packet(packets.PUBREL, packet_id.to_bytes(2)))
        else:
            self._send(packets.publish(self._terms, packet_id, message))
            message.sends += 1

    async def _write(self) -> None:
        with suppress(CallFailed):
            while data := await self._output.get():
                while not self._output.empty():
                    data += self._output.get_nowait()
                if self._rng.random() < 0.1:
                    await self._stream.send(data[: (cut := self._rng.randrange(1, len(data)))])
                    data = data[cut:]
                await self._stream.send(data)

    async def _read(self) -> None:
        buffer = bytearray()
        with suppress(CallFailed):
            while (data := await self._stream.receive()) is not None:
                buffer += data
                for kind, flags, body in packets.take_packets(buffer):
                    if self.visit.ended == inf and not self.visit.has_said_goodbye:
                        self._handle(kind, flags, body)
        self.visit.was_thrown_out = self.is_open
        self.drop()
        self.on_closed()
        self._tasks[1].cancel()
        await self._channel.close()

    def _handle(self, kind: int, flags: int, body: bytes) -> None:
        packet_id = int.from_bytes(body[:2])
        self._require(self.is_open != (kind == packets.CONNACK), f"unexpected packet {kind}")
        match kind:
            case packets.CONNACK if not body[1]:
                self._accepted(is_resumed=bool(body[0]))
            case packets.CONNACK | packets.DISCONNECT:
                self._note(f"is turned away with {body!r}")
                code = body[kind == packets.CONNACK]
                self._load.counts["taken over" if code == UNAVAILABLE[-1] else "turned away"] += 1
                self._require(code in UNAVAILABLE, f"refused with {body!r}")
            case packets.PUBLISH:
                self._arrived(flags, body)
            case packets.PUBREL:
                self._note(f"gets PUBREL {packet_id}")
                self._load.counts["PUBREL repeated"] += packet_id not in self._unanswered
                self.state.incoming.discard(packet_id)
                self._reply(packets.PUBCOMP, packet_id)
            case packets.SUBACK | packets.UNSUBACK:
                self._require(body[-1] < packets.FIRST_ERROR, f"refused with {body!r}")
                self._changed(*self.changes.pop(packet_id))
            case _:
                self._acknowledged(kind, packet_id, int.from_bytes(body[2:3]))

    def _accepted(self, *, is_resumed: bool) -> None:
        self.visit.accepted = self._note(f"is accepted, Session Present {is_resumed}")
        self.visit.is_resumed = is_resumed
        self._load.counts["session resumed" if is_resumed else "sessions"] += 1
        for packet_id, message in self.state.outgoing.items():
            self._load.counts[f"QoS {message.qos} sent again"] += 1
            self._transmit(packet_id, message)
        self.on_accepted()

    def _changed(self, topic_filter: str, change: Change) -> None:
        """Publish at once through other connections, whose nodes must already know of the change."""
        change.answered = self._note(f"has changed {topic_filter}")
        self.visit.served = max(self.visit.served, change.began)
        if topic_filter in seen.CHANGING:
            for each in [each for each in self._load.connections if each.is_open][:2]:
                each.publish(topic_filter, 1)

    def _acknowledged(self, kind: int, packet_id: int, code: int) -> None:
        message = self.state.outgoing[packet_id]
        moment = self._note(f"gets packet {kind} for message {message.number}, code {code}")
        second = packets.PUBREC if message.acknowledged == inf else packets.PUBCOMP
        expected = packets.PUBACK if message.qos == 1 else second
        self._require(kind == expected, f"unexpected packet {kind}")
        may_be_full = "full disk" in self._load.stage.options.faults
        if code == QUOTA_EXCEEDED and may_be_full and message.acknowledged == inf:
            del self.state.outgoing[packet_id]  # Nothing is promised for a refused message.
            return
        if kind != packets.PUBCOMP or message.acknowledged > self.visit.began:
            self._require(code < packets.FIRST_ERROR, f"refused with code {code}")
        message.acknowledged = min(message.acknowledged, moment)
        if kind == packets.PUBREC:
            self.visit.served = max(self.visit.served, message.number)
            self._transmit(packet_id, message)
        else:
            self._load.counts["published"] += 1
            del self.state.outgoing[packet_id]

    def _arrived(self, flags: int, body: bytes) -> None:
        is_repeated, qos, is_retained = bool(flags & 8), flags >> 1 & 3, bool(flags & 1)
        topic, packet_id, payload = packets.read_publish(self._terms, qos, body)
        moment = self._note(f"gets {payload!r}, QoS {qos}, id {packet_id}, flags {flags:04b}")
        counts = self._load.counts
        counts[f"QoS {qos} delivered again" if is_repeated else "delivered"] += 1
        counts["retained delivered"] += is_retained
        counts["will delivered"] += topic == seen.WILLS
        if packet_id in self.state.incoming:
            self._require(is_repeated, "packet id reused before PUBREL")
        elif payload:
            self._require(self._load.evidence.messages[int(payload)].topic == topic, "wrong topic")
            self.state.receiver.arrivals.append(
                seen.Arrival(int(payload), moment, self.visit.began, qos, is_repeated, is_retained)
            )
        if qos:
            self._require(packet_id not in self._unanswered, "resent within a connection")
            self._unanswered.add(packet_id)
            room = self._terms.receive_max - len(self._unanswered)
            self._require(room >= 0, "Receive Maximum exceeded")
            counts["Receive Maximum reached"] += not room
            if qos == seen.EXACTLY_ONCE:
                self.state.incoming.add(packet_id)
            self._reply(packets.PUBACK if qos == 1 else packets.PUBREC, packet_id)

    def _reply(self, kind: int, packet_id: int) -> None:
        """Send an acknowledgement after all earlier ones, and sometimes late."""
        if not self._replies:
            longest_s = 0 if self._load.stage.is_calm else self._rng.choice([0, 0, 0.05, 1.0])
            self._loop.call_later(longest_s * self._rng.random(), self._send_replies)
        self._replies.append((kind, packet_id))

    def _send_replies(self) -> None:
        for kind, packet_id in self._replies if self.is_open else ():
            self._note(f"sends packet {kind} for id {packet_id}")
            self._send(packets.packet(kind, packet_id.to_bytes(2)))
            if kind != packets.PUBREC:
                self._unanswered.discard(packet_id)
        self._replies.clear()
