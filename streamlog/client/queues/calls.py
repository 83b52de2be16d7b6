"""Calls QueueService and ScheduleService, trying one node after another."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from google.protobuf.message import Message

from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import ResponseT
from streamlog.client.errors import ClientError
from streamlog.v1.queue_service_pb2 import DeleteQueueRequest, PurgeQueueRequest, SeekQueueRequest

COORDINATOR_WAIT_MS: Final = 5_000
"""How long a node may wait for a coordinator to be elected."""


async def call_queue_service(
    metadata: ClusterMetadata,
    request: Message,
    response: type[ResponseT],
    on_repeat: Callable[[], None] | None = None,
    on_failure: Callable[[ClientError], None] | None = None,
) -> ResponseT:
    """Send a request of QueueService or ScheduleService to any node. Raises ClientError.

    A Receive whose response is lost is repeated. The messages in the lost response are delivered again
    when their leases end. `ClusterMetadata.call_any_node` describes `on_repeat` and `on_failure`.
    """
    return await metadata.call_any_node(
        request,
        response,
        idempotent=not isinstance(
            request, DeleteQueueRequest | PurgeQueueRequest | SeekQueueRequest
        ),
        wait_ms=COORDINATOR_WAIT_MS + getattr(request, "wait_ms", 0),
        on_repeat=on_repeat,
        on_failure=on_failure,
    )
