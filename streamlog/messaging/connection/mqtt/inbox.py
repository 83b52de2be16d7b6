"""Holds the deliveries that have reached a client's node, until its connection can take them."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from streamlog.messaging.transport.decoded_message import DELIVERY_OVERHEAD_BYTES, DecodedMessage
from streamlog.messaging.transport.hub_client import HubClients
from streamlog.messaging.transport.hub_directory import CENTRAL_HUB
from streamlog.messaging.v1 import hub_pb2 as pb

INBOX_BYTES_MAX: Final = 32 << 20
NODE_BYTES_MAX: Final = 128 << 20
"""The size of all deliveries that may wait on a node. INBOX_BYTES_MAX applies to one connection.

Above either limit, a client that is behind loses QoS 0 messages. The hub limits the other messages.
"""
SLOW_CLIENT_THRESHOLD_BYTES: Final = 64 << 10
"""The size of waiting deliveries above which a client counts as behind."""


class MqttDelivery(NamedTuple):
    """A message for one MQTT client. If `message` is None, only the PUBREL of this packet id is due.

    A direct delivery with QoS 1 has no `copy` at the hub, and no packet id until it leaves the inbox.
    """

    message: DecodedMessage | None
    qos: int
    packet_id: int
    retain: bool
    is_repeated: bool
    identifiers: tuple[int, ...]
    copy: int
    is_central: bool


class LastTakenDeliveries(NamedTuple):
    """The sequence numbers of the last QoS 1 or 2 deliveries that an MQTT adapter has taken to send.

    Each hub numbers its own deliveries. `central` is the number from the central hub, and `other` the
    number from the one other hub that the connection may use.
    """

    central: int
    other: int
    """The number of the last delivery taken from a hub other than the central one.

    A connection gets deliveries from at most one such hub.
    """


class DeliveryInbox:
    """The deliveries that wait for one MQTT connection, in order."""

    __slots__ = (
        "_hub_clients",
        "_last_central_delivery",
        "_last_other_hub_delivery",
        "deliveries",
        "on_first_delivery",
        "size_bytes",
    )

    def __init__(self, hub_clients: HubClients) -> None:
        self._hub_clients = hub_clients
        self.size_bytes = 0
        self._last_central_delivery = self._last_other_hub_delivery = 0
        """The numbers of the last QoS 1 or 2 deliveries from the central hub and from any other hub.

        A delivery whose number is not higher is a duplicate.
        """
        self.deliveries: deque[MqttDelivery] = deque()
        self.on_first_delivery: Callable[[], None] | None = None
        """The callback for a direct message that finds the inbox empty."""

    def put(self, hub: int, notice: pb.Notice, message: DecodedMessage | None) -> bool:
        """Add a delivery unless it is a duplicate. Return False if it was dropped for lack of room."""
        if delivery_number := notice.copy:
            if delivery_number <= (
                self._last_central_delivery if hub == CENTRAL_HUB else self._last_other_hub_delivery
            ):
                return True
            if hub == CENTRAL_HUB:
                self._last_central_delivery = delivery_number
            else:
                self._last_other_hub_delivery = delivery_number
        elif self.size_bytes > SLOW_CLIENT_THRESHOLD_BYTES and (
            self.size_bytes > INBOX_BYTES_MAX or self._hub_clients.untaken_bytes > NODE_BYTES_MAX
        ):
            return False
        delivery_flags = notice.retain, notice.is_repeated, tuple(notice.identifiers[:])
        self.deliveries.append(
            MqttDelivery(
                message,
                notice.qos,
                notice.packet_id,
                *delivery_flags,
                delivery_number,
                hub == CENTRAL_HUB,
            )
        )
        if message:
            self.size_bytes += DELIVERY_OVERHEAD_BYTES + message.size_bytes
            self._hub_clients.untaken_bytes += message.add_delivery()
        return True

    def put_direct(self, message: DecodedMessage, qos: int, identifiers: tuple[int, ...]) -> None:
        """Add a delivery that comes straight from its publisher, and that the hub does not know of."""
        self.deliveries.append(MqttDelivery(message, qos, 0, False, False, identifiers, 0, False))
        self.size_bytes += DELIVERY_OVERHEAD_BYTES + message.size_bytes
        self._hub_clients.untaken_bytes += message.add_delivery()
        if len(self.deliveries) == 1 and self.on_first_delivery is not None:
            self.on_first_delivery()

    def take(self) -> MqttDelivery:
        """Remove the oldest delivery, which must exist."""
        delivery = self.deliveries.popleft()
        self._release_memory(delivery.message)
        return delivery

    def clear(self) -> LastTakenDeliveries:
        """Drop all waiting deliveries, and return the numbers of the last ones that the adapter took."""
        self.on_first_delivery = None
        while self.deliveries:
            delivery = self.deliveries.pop()
            self._release_memory(delivery.message)
            if delivery.copy and delivery.is_central:
                self._last_central_delivery = delivery.copy - 1
            elif delivery.copy:
                self._last_other_hub_delivery = delivery.copy - 1
        return LastTakenDeliveries(self._last_central_delivery, self._last_other_hub_delivery)

    def _release_memory(self, message: DecodedMessage | None) -> None:
        if message:
            self.size_bytes -= DELIVERY_OVERHEAD_BYTES + message.size_bytes
            self._hub_clients.untaken_bytes -= message.remove_delivery()
