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
from streamlog.messaging.session import (
    ConnectOptions,
    FlowControl,
    HubConnection,
    LastWill,
    MessagingSession,
    SubscribeOptions,
)
from streamlog.model.errors import StreamlogError
from streamlog.model.messaging.envelope import BODY_BYTES_MAX
from streamlog.protocols.connections import ConnectionTracker
from streamlog.protocols.messaging.connection import BaseMessagingConnection
from streamlog.protocols.messaging.errors import HangUp
from streamlog.protocols.messaging.resources import MessagingResources
from streamlog.protocols.messaging.service import create_connection_service
from streamlog.protocols.mqtt import packets, requests
from streamlog.protocols.mqtt.answers import MqttResponseEncoder, ResponseSequencer
from streamlog.protocols.mqtt.delivering import MqttDeliverer
from streamlog.protocols.mqtt.errors import (
    MqttError,
    MqttReasonCode,
    malformed_error,
    protocol_error,
)
from streamlog.protocols.mqtt.messages import to_envelope
from streamlog.protocols.mqtt.packets import DISCONNECT, PUBACK, PUBCOMP, PUBLISH, PUBREC, PUBREL
from streamlog.protocols.mqtt.pings import PingResponder
from streamlog.protocols.mqtt.publishing import (
    RECEIVE_MAX,
    TOPIC_ALIASES_MAX,
    MqttNodeState,
    MqttPublisher,
)
from streamlog.protocols.mqtt.requests import FIELDS_BYTES_MAX

SERVICE: Final = "MQTT"
PACKET_BYTES_MAX: Final = BODY_BYTES_MAX
V3_IN_FLIGHT_MAX: Final = 100
"""The most unacknowledged QoS 1 and 2 deliveries for an MQTT 3 client.

Unlike MQTT 5 clients, it cannot set that limit itself with Receive Maximum.
"""
UNANSWERED_MAX: Final = 2 * RECEIVE_MAX
"""The node stops reading from a client while this many of its packets wait for their responses."""
WORK_PER_TURN: Final = 64 << 10
"""How many bytes of packets an MQTT connection handles before it yields to the event loop.

Each packet counts as its size plus WORK_PER_PACKET.
"""
WORK_PER_PACKET: Final = 256
_UNLIMITED: Final = 0xFFFFFFFF
_CONNACK_LIMITS: Final = {
    "receive_maximum": RECEIVE_MAX,
    "maximum_packet_size": PACKET_BYTES_MAX,
    "topic_alias_maximum": TOPIC_ALIASES_MAX,
}
_ACKNOWLEDGEMENTS: Final = {PUBACK: "PUBACK", PUBREC: "PUBREC", PUBCOMP: "PUBCOMP"}
_PACKETS_WITH_FLOW_CONTROL: Final = (PUBLISH, PUBREC, PUBREL)
_OTHER_PROTOCOLS: Final = {b"\x16\x03": "TLS", b"GE": "WebSocket or HTTP", b"AM": "AMQP"}

_LOG = logging.getLogger(__name__)


def create_service(resources: MessagingResources, connection_tracker: ConnectionTracker) -> Service:
    """Return the service that handles each connection to a node's MQTT listeners."""
    create_connection = partial(MqttConnection, MqttNodeState(resources, connection_tracker))
    return create_connection_service(SERVICE, create_connection, resources, connection_tracker)


class MqttConnection(BaseMessagingConnection[MqttError]):
    """One MQTT client's connection.

    The messaging core calls its `on_…` methods for confirms, new deliveries and the end of its session.
    """

    # With too many attributes outside of slots, each instance would get a dictionary of 1.6 KB.
    __slots__ = (
        "_client",
        "_deliverer",
        "_encoder",
        "_is_bridge",
        "_node_state",
        "_pings",
        "_publisher",
        "_response_sequencer",
    )

    # These exist only while `_is_connected`.
    _client: HubConnection
    _publisher: MqttPublisher
    _deliverer: MqttDeliverer
    _pings: PingResponder

    def __init__(self, shared: MqttNodeState, stream: ByteStream) -> None:
        super().__init__(SERVICE, stream, shared.resources)
        self._node_state = shared
        self._encoder = MqttResponseEncoder()
        self._response_sequencer = ResponseSequencer(self._output)
        self._client_id = ""
        self._keep_alive_s = 0
        self._is_connected = self._has_persistent_session = self._is_bridge = False

    async def _serve(self) -> None:
        flow_control = (await self._handle_connect()).flow
        buffer = self._stream.buffer
        sequencer = self._response_sequencer
        work_bytes = 0
        handle_ready_packets = partial(self._handle_ready_packets, flow_control)
        while self._close_reason is None:
            if (
                work_bytes := work_bytes + self._handle_ready_packets(flow_control)
            ) >= WORK_PER_TURN:
                await asyncio.sleep(0)
                work_bytes = 0
                continue
            if not buffer:
                work_bytes = 0
                if not await self._handle_input_until_stuck(handle_ready_packets):
                    break
                await asyncio.sleep(0)  # The callback may have done a whole turn's work.
                continue
            if self._close_reason is not None or not await self._wait_for_bytes(2):
                break
            body_start, body_end = await self._wait_for_packet()
            packet_type, flags = divmod(buffer[0], 16)
            if packet_type in _PACKETS_WITH_FLOW_CONTROL:
                if sequencer.request_count - sequencer.response_count >= UNANSWERED_MAX:
                    await sequencer.wait_for_unanswered_at_most(RECEIVE_MAX)
                if not flow_control.may_publish:
                    await flow_control.wait_until_may_publish()
            await self._handle_packet(packet_type, flags, bytes(buffer[body_start:body_end]))
            del buffer[:body_end]
            work_bytes += WORK_PER_PACKET + body_end
        await self._wait_until_publishes_answered()  # The will follows the client's last messages.

    def _handle_ready_packets(self, flow_control: FlowControl) -> int:
        """Handle the small messages and acknowledgements at the start of the input buffer.

        Stop at the first packet that is incomplete, rare or may have to wait, or after WORK_PER_TURN.
        Return the work that was done.
        """
        buffer = self._stream.buffer
        sequencer = self._response_sequencer
        publisher = self._publisher
        version = self._encoder.version
        publisher.direct_delivery_count = work_bytes = 0
        may_publish = False
        while (
            buffer
            and self._close_reason is None
            and (packet := requests.peek_common_packet(buffer, version)) is not None
        ):
            first_byte, topic, packet_id, properties, body, size_bytes = packet
            if (packet_type := first_byte >> 4) in _PACKETS_WITH_FLOW_CONTROL and not (
                sequencer.request_count - sequencer.response_count < UNANSWERED_MAX
                and (may_publish := may_publish or flow_control.may_publish)
            ):
                break
            if packet_type == PUBLISH:
                publisher.handle_publish(first_byte & 15, topic, packet_id, properties, body)
            else:
                self._handle_acknowledgement(packet_type, packet_id, MqttReasonCode.SUCCESS)
            del buffer[:size_bytes]
            work_bytes += size_bytes + WORK_PER_PACKET
            if work_bytes + publisher.direct_delivery_count * WORK_PER_PACKET >= WORK_PER_TURN:
                return WORK_PER_TURN
        return work_bytes

    async def _wait_for_packet(self) -> tuple[int, int]:
        """Wait until the input buffer has a whole packet, and return the start and end of its body.

        The body is everything after the fixed header.
        """
        buffer = self._stream.buffer
        remaining_length, body_start = packets.decode_varint(buffer, 1)
        while body_start > len(buffer):
            await self._wait_for_large_frame(body_start)
            remaining_length, body_start = packets.decode_varint(buffer, 1)
        if body_start > 2 and not buffer[body_start - 1] and self._encoder.version == 5:
            raise malformed_error(
                f"the remaining length {remaining_length} has more bytes than it needs"
            )
        limit_bytes = PACKET_BYTES_MAX if buffer[0] >> 4 == PUBLISH else FIELDS_BYTES_MAX
        if (body_end := body_start + remaining_length) > limit_bytes:
            error_message = (
                f"a packet has {body_end:,} bytes, and the limit for its type is {limit_bytes:,}"
            )
            raise MqttError(MqttReasonCode.PACKET_TOO_LARGE, error_message)
        if body_end > len(buffer):
            await self._wait_for_large_frame(body_end)
        return body_start, body_end

    async def _read_connect(self) -> requests.ConnectPacket:
        buffer = self._stream.buffer
        encoder = self._encoder
        await self._wait_for_large_frame(2)
        if buffer[0] != packets.CONNECT << 4:
            input_description = _OTHER_PROTOCOLS.get(
                bytes(buffer[:2]), f"the byte {buffer[0]:#04x}"
            )
            raise HangUp(
                f"the client began with {input_description}, and this listener expects MQTT's CONNECT"
            )
        body_start, body_end = await self._wait_for_packet()
        reader = packets.MqttPacketReader(bytes(buffer[body_start:body_end]))
        del buffer[:body_end]
        encoder.version, self._is_bridge = requests.read_protocol_version(reader)
        connect_packet = requests.read_connect(reader, encoder.version)
        encoder.packet_bytes_max = connect_packet.properties.get("maximum_packet_size", _UNLIMITED)
        encoder.wants_reason_strings = (
            connect_packet.properties.get("request_problem_information") != 0
        )
        requests.check_connect(connect_packet, encoder.version)
        return connect_packet

    async def _handle_connect(self) -> MessagingSession:
        """Handle CONNECT: log the client in, attach it to its session, and send CONNACK."""
        connect_packet = await self._read_connect()
        encoder = self._encoder
        connack_properties = packets.Properties(_CONNACK_LIMITS)
        client_id = self._client_id = connect_packet.client_id
        if not client_id:
            client_id = f"auto-{UUID(int=self._resources.random.getrandbits(128))}"
            connack_properties["assigned_client_identifier"] = self._client_id = client_id
        if not encoder.encode_connack(connack_properties, is_resumed=False):
            error_message = (
                f"CONNACK does not fit in the Maximum Packet Size of {encoder.packet_bytes_max}"
            )
            raise MqttError(MqttReasonCode.PACKET_TOO_LARGE, error_message)
        session_options = self._session_options(connect_packet)
        self._hang_up_if_client_left()
        vhost = await self._log_in_as(connect_packet.user, connect_packet.password, client_id)
        connection_details = {
            "protocol": requests.VERSION_NAMES[encoder.version],
            "name": client_id,
            "client": "",
        }
        session = await self._open_session(vhost, connection_details)
        self._hang_up_if_client_left()
        hub_connection = self._client = await session.connect_to_hub(
            client_id, self, session_options
        )
        self._output.add(
            encoder.encode_connack(connack_properties, is_resumed=hub_connection.is_resumed)
        )
        aliases_max = min(
            connect_packet.properties.get("topic_alias_maximum", 0), TOPIC_ALIASES_MAX
        )
        self._deliverer = MqttDeliverer(hub_connection, encoder, self._output, aliases_max)
        self._publisher = MqttPublisher(
            self._node_state,
            self.call,
            client_id,
            hub_connection,
            encoder,
            self._response_sequencer,
            self.end,
        )
        self._pings = PingResponder(self._stream, self._output, connect_packet.keep_alive_s)
        self._is_connected = True
        self._has_persistent_session = session_options.expiry_s > 0
        self._keep_alive_s = connect_packet.keep_alive_s
        self.on_deliveries_ready()
        return session

    def _session_options(self, connect_packet: requests.ConnectPacket) -> ConnectOptions:
        will = None
        connect_properties = connect_packet.properties
        is_clean = connect_packet.clean_start
        if connect_packet.will is not None:
            flags, properties, topic, body = connect_packet.will
            envelope = to_envelope(self._client_id, flags, topic, properties)
            will = LastWill(envelope, body, properties.get("will_delay", 0))
        if self._encoder.version < 5:
            return ConnectOptions(
                is_clean,
                0 if is_clean else _UNLIMITED,
                V3_IN_FLIGHT_MAX,
                will,
                closes_at_refusal=True,
            )
        return ConnectOptions(
            is_clean,
            connect_properties.get("session_expiry", 0),
            connect_properties.get("receive_maximum", 0xFFFF),
            will,
        )

    def _has_client_left(self) -> bool:
        """Return whether the client has disconnected, and no unhandled input from it remains."""
        return self._stream.is_closed and not self._stream.buffer

    def _hang_up_if_client_left(self) -> None:
        if (
            self._has_client_left()
        ):  # Its CONNECT could take the session from the client's next attempt.
            raise HangUp

    async def _handle_packet(self, packet_type: int, flags: int, body: bytes) -> None:
        if packet_type == PUBLISH:
            parts = requests.split_publish(flags, body, self._encoder.version)
            if pending_publish := self._publisher.handle_publish(flags, *parts):
                await pending_publish
            return
        version = self._encoder.version
        required_flags = packets.REQUIRED_FLAGS.get(packet_type, 0)
        if not packet_type or (
            flags != required_flags and (version > 3 or flags != required_flags | packets.DUP)
        ):
            raise malformed_error(f"no packet begins with the byte {packet_type << 4 | flags:#04x}")
        if PUBACK <= packet_type <= PUBCOMP:
            packet_id = requests.decode_packet_id(body)
            code, _ = requests.decode_reason_and_properties(packet_type, body[2:], version)
            self._handle_acknowledgement(packet_type, packet_id, code)
        elif packet_type == packets.PINGREQ:
            packets.MqttPacketReader(body).check_no_bytes_left()
            self._pings.answer_ping()
        elif packet_type in (packets.SUBSCRIBE, packets.UNSUBSCRIBE):
            await self._change_subscriptions(packet_type, body)
        elif packet_type == DISCONNECT:
            send_will, expiry_s = self._parse_disconnect(body)
            if send_will:
                await self._wait_until_publishes_answered()
            self._client.leave(send_will=send_will, expiry_s=expiry_s)
            # The client may take the closed socket as a confirmation.
            await self._client.wait_until_disconnected()
            raise HangUp
        else:
            raise protocol_error(f"a connected client must not send a packet of type {packet_type}")

    def _handle_acknowledgement(self, packet_type: int, packet_id: int, code: int) -> None:
        """Handle a PUBACK, PUBREC, PUBREL or PUBCOMP with its reason code."""
        qos = 1 if packet_type == PUBACK else 2
        if packet_type == PUBREL:
            self._publisher.handle_pubrel(packet_id)
        elif not self._client.is_expected_ack(packet_id, qos, completes=packet_type != PUBREC):
            packet_name = _ACKNOWLEDGEMENTS[packet_type]
            raise protocol_error(
                f"the delivery {packet_id} needs another answer than {packet_name}"
            )
        elif packet_type != PUBREC:
            self._client.acknowledge(packet_id, qos)
        elif code >= MqttReasonCode.UNSPECIFIED_ERROR:
            self._client.discard(packet_id)
        else:
            self._client.mark_received(packet_id, partial(self._deliverer.send_pubrel, packet_id))

    async def _change_subscriptions(self, packet_type: int, body: bytes) -> None:
        packet_id = requests.decode_packet_id(body)
        filters = requests.decode_filters(packet_type, body[2:], self._encoder.version)
        valid_filters = [
            topic_filter for topic_filter in filters if isinstance(topic_filter, SubscribeOptions)
        ]
        if self._is_bridge:
            valid_filters = [*map(requests.with_bridge_options, valid_filters)]
        await self._wait_until_publishes_answered()
        results: list[int | MqttError]
        if packet_type == packets.SUBSCRIBE:
            self._deliverer.is_paused = True
            filters_with_errors = zip(
                valid_filters, await self._client.subscribe(valid_filters), strict=True
            )
            results = [
                MqttError.from_error(error) if error else topic_filter.qos
                for topic_filter, error in filters_with_errors
            ]
            self._deliverer.is_paused = False
        else:
            existence_flags = await self._client.unsubscribe(valid_filters)
            results = [
                MqttReasonCode.SUCCESS if was_subscribed else MqttReasonCode.NO_SUBSCRIPTION_EXISTED
                for was_subscribed in existence_flags
            ]
        results = [
            results.pop(0) if isinstance(topic_filter, SubscribeOptions) else topic_filter
            for topic_filter in filters
        ]
        if (
            self._close_reason is None
        ):  # A temporary failure ends the connection, and is no refusal.
            self._output.add(
                self._encoder.encode_subscription_ack(packet_type + 1, packet_id, results)
            )
            self.on_deliveries_ready()

    async def _wait_until_publishes_answered(self) -> None:
        await self._client.publisher.wait_until_stored()
        await self._response_sequencer.wait_for_unanswered_at_most(0)

    def _parse_disconnect(self, data: bytes) -> tuple[bool, int | None]:
        """Parse a DISCONNECT. Return whether to publish the will, and any new session expiry interval."""
        code, properties = requests.decode_reason_and_properties(
            DISCONNECT, data, self._encoder.version
        )
        if (expiry_s := properties.get("session_expiry")) and not self._has_persistent_session:
            raise protocol_error("DISCONNECT must not set a session expiry if CONNECT had none")
        return code != MqttReasonCode.SUCCESS, expiry_s

    def _release_protocol_state(self) -> None:
        if not self._is_connected:
            return
        if isinstance(self._close_reason, HangUp):
            self.on_ending()
        self._is_connected = False
        del self._client, self._publisher, self._deliverer, self._pings

    def _to_protocol_error(self, error: StreamlogError) -> MqttError:
        return MqttError.from_error(error)

    def _send_close_error(self, refusal: MqttError) -> None:
        if self._is_connected:
            self._output.add(self._encoder.encode_disconnect(refusal))
        else:
            self._output.add(self._encoder.encode_connack_error(refusal))

    def _check_heartbeats(self, client_silence_ms: float, node_silence_ms: float) -> None:
        if 0 < 1_500 * self._keep_alive_s <= client_silence_ms:
            error_message = (
                f"the client sent nothing for 1.5 times its keep-alive of {self._keep_alive_s} s"
            )
            self.end(MqttError(MqttReasonCode.KEEP_ALIVE_TIMEOUT, error_message))
        elif self._is_connected:
            self._pings.answer_queued_pings(is_waiting=not self._is_waiting_for_input)
        elif self._has_client_left():
            self.end(HangUp())

    def log_closed(self, reason: str) -> None:
        listener = self.call.listener
        peer = self.call.peer
        client_id = self._client_id
        _LOG.warning(
            "mqtt_connection_closed",
            extra={"listener": listener, "peer": peer, "client_id": client_id, "reason": reason},
        )

    # The core calls these methods.

    def on_confirmed(self, publish_numbers: range, refusal: StreamlogError | None) -> None:
        if self._is_connected:
            self._publisher.on_confirmed(publish_numbers, refusal)

    def on_deliveries_ready(self) -> None:
        if self._is_connected:
            self._deliverer.schedule_sending()

    def on_ending(self) -> None:
        buffer = self._stream.buffer
        with suppress(MqttError):  # A DISCONNECT counts even if packets before it were held up.
            for first_byte, body_start, body_end in (
                packets.iter_complete_packets(buffer) if self._is_connected else ()
            ):
                if first_byte == DISCONNECT << 4:
                    send_will, expiry_s = self._parse_disconnect(bytes(buffer[body_start:body_end]))
                    self._client.leave(send_will=send_will, expiry_s=expiry_s)
                    return
