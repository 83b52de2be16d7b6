"""Shows a queue's messages by sequence number, without delivering them.

The queue's host reads one page for each call, so a search through a long backlog delays no consumer.
"""

from __future__ import annotations

from typing import Final

from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.v1.links_pb2 import Browse, Browsed
from streamlog.model.access.rules import QuotaKind
from streamlog.model.cluster_version import VERSION_WITH_STREAMS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import QUEUE
from streamlog.model.messaging.values import to_bytes

BROWSE_MESSAGES_MAX: Final = 250
BROWSE_BYTES: Final = 1 << 20
"""The size of a result at which no further page of messages is added to it."""


async def browse(
    session: VirtualHostOperations,
    queue_name: str,
    from_number: int,
    max_message_count: int,
    group_id: str | None = None,
) -> list[Browsed]:
    """Peek at up to `max_message_count` messages of a queue, starting at the sequence number `from_number`.

    Messages that are delivered but unacknowledged are included. The result is empty only if the queue
    has no such message. Raises StreamlogError.
    """
    session.core.require_version("peeks by sequence number", VERSION_WITH_STREAMS)
    if max_message_count < 1:
        error_message = (
            f"the number of messages to peek at is {max_message_count}, but must be at least 1"
        )
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    queue = await session.find_queue(queue_name, "take from")
    guard = session.guard
    page_request = Browse(
        first=min(max(1, from_number), 1 << 63),
        count=min(max_message_count, BROWSE_MESSAGES_MAX),
        group_id=None if group_id is None else to_bytes(group_id),
    )
    browsed_messages = list[Browsed]()
    size_bytes = 0
    while page_request.first and page_request.count and size_bytes < BROWSE_BYTES:
        await guard.wait_for_quota(QuotaKind.FETCH)
        response = await session.core.destinations.link_to(queue).call(browse=page_request)
        guard.check("take from", QUEUE, queue_name)
        guard.charge_quota(QuotaKind.FETCH, response.ByteSize())
        browsed_messages += response.browsed
        size_bytes += sum([message.ByteSize() for message in response.browsed])
        page_request.first, page_request.count = (
            response.next_number,
            page_request.count - len(response.browsed),
        )
    return browsed_messages
