"""Makes the calls that a backup or a restore sends to the cluster, and retries them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, TypeVar

from google.protobuf.message import Message

from streamlog.backup.v1 import backup_service_pb2 as pb
from streamlog.backup.v1.state_pb2 import State
from streamlog.client import ClientError
from streamlog.client.connections.backoff import RetryBudget
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import NodeConnection
from streamlog.client.connections.leader_calls import LeaderRouter
from streamlog.client.errors import error_from_proto, local_error
from streamlog.model.errors import Reason

CUT_TIMEOUT_MS: Final = 300_000
"""The timeout for taking a cut, the consistent snapshot of the cluster that a backup saves.

A cut queries every partition, so it is slow in a large cluster.
"""
CUT_RETRY_MS: Final = 250

_FramesT = TypeVar("_FramesT", pb.ReadFramesResponse, pb.RestoreFramesResponse)
_ResponseT = TypeVar("_ResponseT", bound=Message)


@dataclass(frozen=True, slots=True)
class Cut:
    """A consistent snapshot of a cluster's state and its partitions' end offsets, which a backup saves.

    `streamlog.backup.cuts` defines what makes it consistent.
    """

    cluster_id: str
    cut_id: int
    taken_at_ms: int
    versions: Mapping[str, str]
    pages: Mapping[str, list[bytes]]
    """The downloaded sections of the snapshot, by section name, each as serialized `State` messages.

    A section is left out if the caller already had its current version.
    """

    def state(self, *sources: str) -> State:
        """Parse and merge the named sections of the snapshot, such as "topics"."""
        return State.FromString(
            b"".join(page for section_name in sources for page in self.pages.get(section_name, ()))
        )


class BackupClient:
    """Sends the requests of a backup or a restore to one cluster. The methods raise ClientError."""

    def __init__(self, metadata: ClusterMetadata) -> None:
        self._metadata = metadata
        self._leaders = LeaderRouter(metadata)
        self.environment = metadata.environment
        self.retry_cause: ClientError | None = None
        """The reason why a cut or a call to a leader is being retried."""

    async def take_cut(
        self, excluded_patterns: Sequence[str], known_versions: Mapping[str, str], hold_id: int = 0
    ) -> Cut:
        """Have the cluster take a consistent snapshot, and download the sections that have changed.

        `known_versions` maps the sections that the caller already has to their versions.
        """
        request = pb.TakeCutRequest(
            excluded=excluded_patterns, known=known_versions, hold_id=hold_id
        )
        await self._metadata.refresh()
        retries = RetryBudget(self.environment, self._metadata.policy.total_timeout_ms)
        while True:
            for connection in self._metadata.connections_to_try():
                remaining_ms_before_attempt = retries.remaining_ms
                try:
                    cut = await connection.watch.wait(self._take_cut_at_node(connection, request))
                except ClientError as error:
                    self.retry_cause = error
                    # An attempt may have paused commits, so wait as long before the next one.
                    pause_ms = max(
                        CUT_RETRY_MS, min(remaining_ms_before_attempt - retries.remaining_ms, 5_000)
                    )
                    if not (error.retriable and await retries.pause(pause_ms)):
                        raise
                else:
                    self.retry_cause = None
                    return cut

    async def _take_cut_at_node(
        self, connection: NodeConnection, request: pb.TakeCutRequest
    ) -> Cut:
        cut_response = await connection.unary(request, pb.TakeCutResponse, CUT_TIMEOUT_MS)
        versions = dict(sorted(cut_response.versions.items()))
        pages = dict[str, list[bytes]]()
        for source, version in versions.items():
            is_complete = request.known.get(source) == version
            while not is_complete:
                source_pages = pages.setdefault(source, [])
                page_request = pb.ReadCutRequest(
                    cut_id=cut_response.cut_id, source=source, page=len(source_pages)
                )
                page_response = await connection.unary(
                    page_request, pb.ReadCutResponse, CUT_TIMEOUT_MS
                )
                source_pages.append(page_response.state)
                is_complete = page_response.is_last
        cluster_id = self._metadata.connections.cluster_id
        return Cut(cluster_id, cut_response.cut_id, cut_response.taken_at_ms, versions, pages)

    async def call_leader(
        self,
        topic: str,
        request: pb.ReadFramesRequest | pb.RestoreFramesRequest,
        response_type: type[_FramesT],
    ) -> _FramesT:
        """Send a request to read or restore batches to the leader of the partition that it names."""

        async def ask(connection: NodeConnection, _: object, timeout_ms: float) -> list[_FramesT]:
            leader_response = await connection.unary(request, response_type, timeout_ms)
            if is_refused := leader_response.HasField("error"):
                leader_response.error.message += f" (topic {topic})"
            self.retry_cause = error_from_proto(leader_response.error) if is_refused else None
            return [leader_response]

        topic_metadata = await self._metadata.topic(topic, partitions=request.partition + 1)
        if topic_metadata.topic_id > request.topic_id:
            raise local_error(
                Reason.UNKNOWN_TOPIC, f"topic {topic!r} was deleted and created again"
            )
        partition = request.topic_id, request.partition
        return (await self._leaders.each({partition: request}, ask))[partition]

    async def call_any_node(
        self, request: Message, response_type: type[_ResponseT], *, idempotent: bool = True
    ) -> _ResponseT:
        """Send a request that needs no particular node to one of the nodes, and return the response."""
        wait_ms = self._metadata.policy.request_timeout_ms
        return await self._metadata.call_any_node(
            request, response_type, idempotent=idempotent, wait_ms=wait_ms
        )
