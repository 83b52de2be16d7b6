"""Queues the notifications, such as deliveries, that a hub has for each node's MQTT connections.

Invariant: a notification is sent only after the hub has committed the changes that caused it.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final

from streamlog.messaging.hub.rows import HubMessage, HubSession, LastAppliedBatch
from streamlog.messaging.v1 import hub_pb2 as pb

NOTIFICATIONS_MAX: Final = 200_000
WAITING_BYTES_MAX: Final = 64 << 20
"""QoS 0 messages are dropped while this many bytes, or NOTIFICATIONS_MAX notifications, wait for a node.

The mailboxes limit the messages with QoS 1 and 2.
"""
RESPONSE_NOTIFICATIONS_MAX: Final = 1_000
RESPONSE_BYTES_MAX: Final = 1 << 20
HUB_MEMBER_IDS: Final = range(1, 1_000)
"""The range of ids that identify hubs, as opposed to nodes, when they send operations to a hub.

A hub's id is its number plus 1. A node's process uses a random id, its member id in the catalog.
"""


class NodeSendQueue:
    """The notifications, such as deliveries, that a hub has yet to send to one node or another hub.

    It also has the sessions whose clients are connected to that node, and the last batch of operations
    from there.
    """

    def __init__(self, sender: LastAppliedBatch) -> None:
        self.last_applied_batch = sender
        self.generation = 0
        self.is_hub = sender.member in HUB_MEMBER_IDS
        self.sessions: dict[int, HubSession] = {}
        """The sessions by the numbers of their connections."""
        self._notifications: deque[tuple[HubMessage | None, int, dict[str, Any], int]] = deque()
        """Each notification's message, the size that is counted for it, its fields and its number."""
        self._added_count = 0
        self.dispatched_count = -1
        """The node has passed the notifications up to this number to its connections.

        It is -1 until the node is known to have handled those of the hub's former leaders too.
        """
        self._size_bytes = 0
        self.committed_count = 0
        """How many of the first notifications are committed, and so may be sent."""

    @property
    def has_room(self) -> bool:
        """Whether another QoS 0 message may be queued for the node."""
        return len(self._notifications) < NOTIFICATIONS_MAX and self._size_bytes < WAITING_BYTES_MAX

    def add(self, message: HubMessage | None, **fields: Any) -> int:
        """Queue a notification for the node, and return its number, which counts from 1.

        `fields` are those of the protobuf message `Notice`. A message that goes to many connections in
        a row counts only once against the size limit.
        """
        is_counted = self._notifications and self._notifications[-1][0] is message
        size_bytes = 0 if message is None or is_counted else len(message.record)
        self._added_count += 1
        self._notifications.append((message, size_bytes, fields, self._added_count))
        self._size_bytes += size_bytes
        return self._added_count

    def mark_dispatched(self) -> None:
        """Note that the node has handled all earlier responses, because it asks for the next one."""
        self.dispatched_count = (
            self._notifications[0][3] - 1 if self._notifications else self._added_count
        )

    def mark_committed(self) -> None:
        """Allow the queued notifications to be sent, because the changes behind them are committed."""
        self.committed_count = len(self._notifications)

    def drop_qos_deliveries(self) -> None:
        """Forget the QoS 1 and 2 deliveries, because they are about to be sent again in order."""
        self._notifications = deque(
            notification for notification in self._notifications if not notification[2].get("copy")
        )
        self._size_bytes = sum([size for _, size, _, _ in self._notifications])
        self.committed_count = 0

    def take_response(self) -> pb.ListenResponse:
        """Remove the next committed notifications, and return them as one response."""
        response = pb.ListenResponse()
        remaining_bytes = RESPONSE_BYTES_MAX
        indexes_by_message: dict[HubMessage | None, int] = {None: 0}
        for _ in range(min(self.committed_count, RESPONSE_NOTIFICATIONS_MAX)):
            message, size_bytes, fields, _ = self._notifications[0]
            if message and message not in indexes_by_message:
                if remaining_bytes <= 0:
                    break
                indexes_by_message[message], remaining_bytes = (
                    len(indexes_by_message),
                    remaining_bytes - len(message.record),
                )
                response.messages.add(record=message.record, expires_at_ms=message.expires_at_ms)
            response.notices.add(message=indexes_by_message[message], **fields)
            self._notifications.popleft()
            self._size_bytes -= size_bytes
            self.committed_count -= 1
        return response


class NodeSendQueues(dict[int, NodeSendQueue]):
    """A hub's queue of outgoing notifications for each node, by the member id of the node's process.

    A missing queue is created on access.
    """

    def __init__(self) -> None:
        self.last_batches_of_departed: dict[int, LastAppliedBatch] = {}
        """The last applied batch of operations from each node process that has left the messaging catalog.

        It is kept by member id, so that a late retry of that batch is not applied again.
        """

    def __missing__(self, member_id: int) -> NodeSendQueue:
        return self.setdefault(
            member_id,
            NodeSendQueue(
                self.last_batches_of_departed.pop(member_id, LastAppliedBatch(member_id))
            ),
        )
