"""Hands a client's messages straight to subscribers on the same node, if nothing must be stored (ADR 80).

Nothing must be stored for a delivery with QoS 0, or for one with QoS 1 to a session that ends with
its connection. Such a message needs neither a round of the hub nor a commit. The hub must run on
this node, because only its memory says who subscribes.

Invariant: a message goes directly either to all its subscribers or to none.
Invariant: a direct message never overtakes an earlier one from its publisher, or an earlier
notification for one of its subscribers.
"""

from __future__ import annotations

from typing import Final, cast

from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.connection.mqtt.attachment import HubAttachment
from streamlog.messaging.connection.mqtt.inbox import NODE_BYTES_MAX, DeliveryInbox
from streamlog.messaging.connection.publisher import ChannelPublisher
from streamlog.messaging.hub.leader import Hub
from streamlog.messaging.hub.recipients import Recipient
from streamlog.messaging.hub.rows import HubSession
from streamlog.messaging.transport.decoded_message import DecodedMessage
from streamlog.messaging.transport.hub_directory import hub_of_destination
from streamlog.model.access.rules import QuotaKind
from streamlog.model.messaging.entries import SUBSCRIBERS
from streamlog.model.messaging.envelope import Envelope

RECIPIENTS_MAX: Final = 250
"""The most subscribers that get a message directly. The hub serves more, without blocking the node."""
WAITING_BYTES_MAX: Final = 1 << 20
"""A subscriber for which this many bytes wait gets its next messages through the hub, which has disks."""


class DirectPublisher:
    """Delivers one connection's QoS 0 and 1 messages without the hub's rounds, where that is safe."""

    __slots__ = ("_attachment", "_core", "_guard", "_publisher", "_vhost")

    def __init__(
        self, session: VirtualHostOperations, publisher: ChannelPublisher, attachment: HubAttachment
    ) -> None:
        self._core = session.core
        self._guard = session.guard
        self._vhost = session.vhost
        self._publisher = publisher
        self._attachment = attachment

    def try_publish(self, envelope: Envelope, body: bytes) -> int:
        """Give a message to all its subscribers at once, and return their number. Raises StreamlogError.

        If this returns 0, nobody has got the message, and the caller must publish it in the usual way.
        `FlowControl.may_publish` must have been true since the message arrived.
        """
        if self._publisher.unstored_batch_count or self._attachment.unanswered_bytes:
            return 0
        core = self._core
        destinations = self._publisher.destinations_of(envelope)
        if (
            len(destinations) != 1
            or destinations[0].kind != SUBSCRIBERS
            or (hub := core.hub_runner.hubs.get(hub_of_destination(destinations[0]))) is None
            or "expiration" in envelope.properties
            or not (inboxes := self._ready_inboxes(hub, envelope))
        ):
            return 0
        size_bytes = envelope.record_bytes(body)
        message = DecodedMessage(envelope, body, size_bytes, core.clock)
        core.destinations.counters["published"] += 1
        self._guard.charge_quota(QuotaKind.PRODUCE, size_bytes)
        for inbox, recipient in inboxes:
            inbox.put_direct(message, recipient.qos, recipient.identifiers)
        return len(inboxes)

    def _ready_inboxes(self, hub: Hub, envelope: Envelope) -> list[tuple[DeliveryInbox, Recipient]]:
        """Return each subscriber's inbox, or nothing unless all of them can take the message directly."""
        core = self._core
        state = hub.state
        member = core.mirror.caller.member
        send_queue = state.send_queues.get(member)
        if send_queue is None or core.hub_clients.untaken_bytes > NODE_BYTES_MAX // 2:
            return []
        if envelope.properties["qos"] and not (
            # A deposed hub may not know a new subscriber, who must get what is acknowledged.
            self._attachment.connection_number in send_queue.sessions and hub.cannot_be_deposed
        ):
            return []
        subscriptions = state.subscriptions
        if subscriptions.has_uncommitted_changes:
            return []
        message_identity = self._vhost, self._guard.user, envelope
        if (recipients := subscriptions.recipients.cached(*message_identity)) is None:
            recipients = subscriptions.recipients.find_at_once(*message_identity, RECIPIENTS_MAX)
        if recipients is None or len(recipients) > RECIPIENTS_MAX:
            return []
        receivers = core.hub_clients[hub.number].connections
        inboxes = []
        for recipient in recipients:
            session = recipient.mailbox
            if not isinstance(session, HubSession) or (recipient.qos and session.expiry_s):
                return []
            if not (session.member or recipient.qos):
                continue
            if (
                session.member != member
                or session.last_notification > send_queue.dispatched_count
                or (recipient.qos and session.waiting)
                or (receiver := receivers.get(session.connection)) is None
            ):
                return []
            inbox = cast("DeliveryInbox", receiver.inbox)
            if (
                inbox.size_bytes >= WAITING_BYTES_MAX
                or inbox.size_bytes >= state.mailboxes.limit_bytes
            ):
                return []
            inboxes.append((inbox, recipient))
        return inboxes
