"""Runs the connection of an MQTT client, and provides the service of the MQTT listeners.

Packets are handled in the order of their arrival. While one waits for the cluster, the later ones
wait too, and deliveries, acknowledgements and the answers to pings continue.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import suppress
from functools import partial
from typing import Final
from uuid import UUID

from replication.ports import ByteStream, Service
from streamlog.messaging.session import Client, Filter, Session, Terms, Will
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import BODY_BYTES_MAX
from streamlog.protocols.connections import Connections
from streamlog.protocols.messaging.connection import Connection
from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.messaging.resources import Resources
from streamlog.protocols.messaging.service import service_of
from streamlog.protocols.mqtt import packets, requests
from streamlog.protocols.mqtt.answers import Answers, InOrder
from streamlog.protocols.mqtt.delivering import Delivering
from streamlog.protocols.mqtt.errors import Code, MqttError, malformed, violation
from streamlog.protocols.mqtt.messages import envelope_of
from streamlog.protocols.mqtt.packets import DISCONNECT, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL
from streamlog.protocols.mqtt.pings import Pings
from streamlog.protocols.mqtt.publishing import ALIASES_MAX, RECEIVE_MAX, Publishing, Shared
from streamlog.protocols.mqtt.requests import FIELDS_BYTES_MAX

SERVICE: Final = "MQTT"
PACKET_BYTES_MAX: Final = BODY_BYTES_MAX
OLD_IN_FLIGHT_MAX: Final = 100
"""The most unacknowledged deliveries for a client that cannot name a Receive Maximum."""
UNANSWERED_MAX: Final = 2 * RECEIVE_MAX
"""The node stops reading from a client while this many of its packets wait for their responses."""
WORK_PER_TURN: Final = 64 << 10
"""A connection yields after this many bytes, and each packet counts as PACKET_WORK more."""
PACKET_WORK: Final = 256
_NEVER: Final = 0xFFFFFFFF
_LIMITS: Final = {
    "receive_maximum": RECEIVE_MAX,
    "maximum_packet_size": PACKET_BYTES_MAX,
    "topic_alias_maximum": ALIASES_MAX,
}
_ACKNOWLEDGEMENTS: Final = {PUBACK: "PUBACK", PUBREC: "PUBREC", PUBCOMP: "PUBCOMP"}
_OTHER_PROTOCOLS: Final = {b"\x16\x03": "TLS", b"GE": "WebSocket or HTTP", b"AM": "AMQP"}

_LOG = logging.getLogger(__name__)


def service(resources: Resources, connections: Connections) -> Service:
    """Return the service for a node's MQTT listeners."""
    connect = partial(MqttConnection, Shared(resources, connections))
    return service_of(SERVICE, connect, resources, connections)


class MqttConnection(Connection[MqttError]):
    """One MQTT connection. It is also the listener for the events of its session in the core."""

    # With too many attributes outside of slots, each instance would get a dictionary of 1.6 KB.
    __slots__ = (
        "_answers",
        "_client",
        "_delivering",
        "_is_bridge",
        "_order",
        "_pings",
        "_publishing",
        "_shared",
    )

    # These exist only while `_is_connected`.
    _client: Client
    _publishing: Publishing
    _delivering: Delivering
    _pings: Pings

    def __init__(self, shared: Shared, stream: ByteStream) -> None:
        super().__init__(SERVICE, stream, shared.resources)
        self._shared, self._answers, self._order = shared, Answers(), InOrder(self._output)
        self._client_id, self._keep_alive_s = "", 0
        self._is_connected = self._is_persistent = self._is_bridge = False

    async def _serve(self) -> None:
        flow, buffer, order = (await self._connect()).flow, self._stream.buffer, self._order
        work, may_publish = 0, False
        while self._end is None:
            if len(buffer) < 2:
                work, may_publish = 0, False
                if not await self._fill(2):
                    break
            first, start, stop = buffer[0], 2, 2 + buffer[1]
            if stop >= 0x82 or stop > len(buffer):
                received_bytes = self._stream.received_bytes
                start, stop = await self._fill_packet()
                may_publish = may_publish and received_bytes == self._stream.received_bytes
            if (kind := first >> 4) in (PUBLISH, PUBREC, PUBREL):
                if order.asked - order.sent >= UNANSWERED_MAX:
                    await order.until_at_most(RECEIVE_MAX)
                    may_publish = False
                if not (may_publish or flow.may_publish):
                    await flow.until_may_publish()
                may_publish = True
            if kind == PUBLISH:
                if rest := self._publishing.publish(first & 15, bytes(buffer[start:stop])):
                    await rest
                    may_publish = False
            else:
                await self._handle(kind, first & 15, bytes(buffer[start:stop]))
                may_publish = may_publish and kind <= PUBCOMP
            del buffer[:stop]
            if (work := work + PACKET_WORK + stop) >= WORK_PER_TURN:
                await asyncio.sleep(0)
                work, may_publish = 0, False
        await self._until_stored()  # The will follows the client's last messages.

    async def _fill_packet(self) -> tuple[int, int]:
        """Wait for the rest of a packet, and return where its fields start and stop in the buffer."""
        buffer = self._stream.buffer
        size, start = packets.varint_at(buffer, 1)
        while start > len(buffer):
            await self._fill_frame(start)
            size, start = packets.varint_at(buffer, 1)
        if start > 2 and not buffer[start - 1] and self._answers.version == 5:
            raise malformed(f"the remaining length {size} has more bytes than it needs")
        limit = PACKET_BYTES_MAX if buffer[0] >> 4 == PUBLISH else FIELDS_BYTES_MAX
        if (stop := start + size) > limit:
            why = f"a packet has {stop:,} bytes, and the limit for its type is {limit:,}"
            raise MqttError(Code.PACKET_TOO_LARGE, why)
        if stop > len(buffer):
            await self._fill_frame(stop)
        return start, stop

    async def _read_connect(self) -> requests.Connect:
        buffer, answers = self._stream.buffer, self._answers
        await self._fill_frame(2)
        if buffer[0] != packets.CONNECT << 4:
            other = _OTHER_PROTOCOLS.get(bytes(buffer[:2]), f"the byte {buffer[0]:#04x}")
            raise HangUp(f"the client began with {other}, and this listener expects MQTT's CONNECT")
        start, stop = await self._fill_packet()
        reader = packets.Reader(bytes(buffer[start:stop]))
        del buffer[:stop]
        answers.version, self._is_bridge = requests.read_version(reader)
        connect = requests.read_connect(reader, answers.version)
        answers.packet_bytes_max = connect.properties.get("maximum_packet_size", _NEVER)
        answers.wants_reasons = connect.properties.get("request_problem_information") != 0
        requests.check_connect(connect, answers.version)
        return connect

    async def _connect(self) -> Session:
        """Handle CONNECT: log the client in, attach it to its session, and send CONNACK."""
        connect, answers, told = (
            await self._read_connect(),
            self._answers,
            packets.Properties(_LIMITS),
        )
        name = self._client_id = connect.client_id
        if not name:
            name = f"auto-{UUID(int=self._resources.random.getrandbits(128))}"
            told["assigned_client_identifier"] = self._client_id = name
        if not answers.accepted(told, is_resumed=False):
            why = f"CONNACK does not fit in the Maximum Packet Size of {answers.packet_bytes_max}"
            raise MqttError(Code.PACKET_TOO_LARGE, why)
        terms = self._terms(connect)
        self._give_up_if_gone()
        vhost = await self._log_in_as(connect.user, connect.password, name)
        details = {"protocol": requests.VERSIONS[answers.version], "name": name, "client": ""}
        session = await self._open_session(vhost, details)
        self._give_up_if_gone()
        client = self._client = await session.connect(name, self, terms)
        self._output.add(answers.accepted(told, is_resumed=client.is_resumed))
        aliases_max = min(connect.properties.get("topic_alias_maximum", 0), ALIASES_MAX)
        self._delivering = Delivering(client, answers, self._output, aliases_max)
        self._publishing = Publishing(
            self._shared, self.call, name, client, answers, self._order, self.end
        )
        self._pings = Pings(self._stream, self._output, connect.keep_alive_s)
        self._is_connected, self._is_persistent = True, terms.expiry_s > 0
        self._keep_alive_s = connect.keep_alive_s
        self.ready()
        return session

    def _terms(self, connect: requests.Connect) -> Terms:
        will, given, is_clean = None, connect.properties, connect.clean_start
        if connect.will is not None:
            flags, properties, topic, body = connect.will
            envelope = envelope_of(self._client_id, flags, topic, properties)
            will = Will(envelope, body, properties.get("will_delay", 0))
        if self._answers.version < 5:
            return Terms(is_clean, 0 if is_clean else _NEVER, OLD_IN_FLIGHT_MAX, will)
        return Terms(
            is_clean, given.get("session_expiry", 0), given.get("receive_maximum", 0xFFFF), will
        )

    def _is_gone(self) -> bool:
        """Return whether the client has left, and sent nothing after the packets that were read."""
        return self._stream.is_closed and not self._stream.buffer

    def _give_up_if_gone(self) -> None:
        if self._is_gone():  # Its CONNECT could take the session from the client's next attempt.
            raise HangUp

    async def _handle(self, kind: int, flags: int, data: bytes) -> None:
        version, expected = self._answers.version, packets.FLAGS.get(kind, 0)
        if not kind or (flags != expected and (version > 3 or flags != expected | packets.DUP)):
            raise malformed(f"no packet begins with the byte {kind << 4 | flags:#04x}")
        if PUBACK <= kind <= PUBCOMP:
            packet_id, qos = requests.decode_packet_id(data), 1 if kind == PUBACK else 2
            code = requests.decode_reason(kind, data[2:], version)[0] if len(data) > 2 else 0
            if kind == PUBREL:
                self._publishing.release(packet_id)
            elif not self._client.expects(packet_id, qos, completes=kind != PUBREC):
                name = _ACKNOWLEDGEMENTS[kind]
                raise violation(f"the delivery {packet_id} needs another answer than {name}")
            elif kind != PUBREC:
                self._client.acknowledge(packet_id, qos)
            elif code >= Code.UNSPECIFIED_ERROR:
                self._client.discard(packet_id)
            else:
                self._client.received(packet_id, partial(self._delivering.release, packet_id))
        elif kind == packets.PINGREQ:
            packets.Reader(data).check_end()
            self._pings.answer()
        elif kind in (packets.SUBSCRIBE, packets.UNSUBSCRIBE):
            await self._change_subscriptions(kind, data)
        elif kind == DISCONNECT:
            send_will, expiry_s = self._farewell(data)
            if send_will:
                await self._until_stored()
            self._client.leave(send_will=send_will, expiry_s=expiry_s)
            # The client may take the closed socket as a confirmation.
            await self._client.until_left()
            raise HangUp
        else:
            raise violation(f"a connected client must not send a packet of type {kind}")

    async def _change_subscriptions(self, kind: int, data: bytes) -> None:
        packet_id = requests.decode_packet_id(data)
        asked = requests.decode_filters(kind, data[2:], self._answers.version)
        valid = [each for each in asked if isinstance(each, Filter)]
        if self._is_bridge:
            valid = [*map(requests.for_bridge, valid)]
        await self._until_stored()
        results: list[int | MqttError]
        if kind == packets.SUBSCRIBE:
            self._delivering.is_paused = True
            refusals = zip(valid, await self._client.subscribe(valid), strict=True)
            results = [MqttError.of(error) if error else each.qos for each, error in refusals]
            self._delivering.is_paused = False
        else:
            existed = await self._client.unsubscribe(valid)
            results = [Code.SUCCESS if each else Code.NO_SUBSCRIPTION_EXISTED for each in existed]
        results = [results.pop(0) if isinstance(each, Filter) else each for each in asked]
        if self._end is None:  # A temporary failure ends the connection, and is no refusal.
            self._output.add(self._answers.outcomes(kind + 1, packet_id, results))
            self.ready()

    async def _until_stored(self) -> None:
        await self._client.publisher.until_stored()
        await self._order.until_at_most(0)

    def _farewell(self, data: bytes) -> tuple[bool, int | None]:
        """Return whether a DISCONNECT asks for the will, and its session expiry."""
        code, properties = requests.decode_reason(DISCONNECT, data, self._answers.version)
        if (expiry_s := properties.get("session_expiry")) and not self._is_persistent:
            raise violation("DISCONNECT must not set a session expiry if CONNECT had none")
        return code != Code.SUCCESS, expiry_s

    def _release(self) -> None:
        if not self._is_connected:
            return
        if isinstance(self._end, HangUp):
            self.ending()
        self._is_connected = False
        del self._client, self._publishing, self._delivering, self._pings

    def _refusal_of(self, error: StreamlogError) -> MqttError:
        return MqttError.of(error)

    def _send_refusal(self, refusal: MqttError) -> None:
        if self._is_connected:
            self._output.add(self._answers.disconnect(refusal))
        else:
            self._output.add(self._answers.refused(refusal))

    def _check_silence(self, client_ms: float, node_ms: float) -> None:
        if 0 < 1_500 * self._keep_alive_s <= client_ms:
            why = f"the client sent nothing for 1.5 times its keep-alive of {self._keep_alive_s} s"
            self.end(MqttError(Code.KEEP_ALIVE_TIMEOUT, why))
        elif self._is_connected:
            self._pings.sweep(is_waiting=not self._is_reading)
        elif self._is_gone():
            self.end(HangUp())

    def log_closed(self, reason: str) -> None:
        listener, peer, name = self.call.listener, self.call.peer, self._client_id
        _LOG.warning(
            "mqtt_connection_closed",
            extra={"listener": listener, "peer": peer, "client_id": name, "reason": reason},
        )

    # The core calls these methods.

    def confirmed(self, numbers: range, refusal: StreamlogError | None) -> None:
        if self._is_connected:
            self._publishing.confirmed(numbers, refusal)

    def ready(self) -> None:
        if self._is_connected:
            self._delivering.ready()

    def ending(self) -> None:
        buffer = self._stream.buffer
        with suppress(MqttError):  # A DISCONNECT counts even if packets before it were held up.
            for first, start, stop in packets.whole_packets(buffer) if self._is_connected else ():
                if first == DISCONNECT << 4:
                    send_will, expiry_s = self._farewell(bytes(buffer[start:stop]))
                    self._client.leave(send_will=send_will, expiry_s=expiry_s)
                    return
