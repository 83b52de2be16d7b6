"""Hands out the state that coordinators and the metadata had at a cut.

Such a state is immutable. So *pinning* it for a cut only keeps a reference, and the work of encoding
it is done later, one page at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

from consumer_groups.coordinator.state import CoordinatorState
from consumer_groups.limits import METADATA_BYTES_MAX, METADATA_BYTES_PER_REQUEST_MAX
from replication.raft.recovery_epochs import recovery_epoch_of
from streamlog.backup.erasures import ErasureListState
from streamlog.backup.messaging import export_messaging_catalog
from streamlog.backup.v1 import state_pb2 as pb
from streamlog.backup.v1.backup_service_pb2 import ReadCutRequest, ReadCutResponse
from streamlog.backup.v1.leaders_pb2 import PinRequest, PinResponse
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.model import internal_topics
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.partitions.partition import LocalPartition
from streamlog.queues.core import state as queues
from streamlog.queues.schedule import state as schedules
from streamlog.queues.v1.queues_pb2 import QueuesSnapshot
from streamlog.queues.v1.schedules_pb2 import ScheduleChange
from streamlog.registry import state as registry
from streamlog.registry.v1.registry_pb2 import RegistrySnapshot

PAGE_BYTES: Final = 512 << 10
PIECES_PER_YIELD: Final = 20
CAPTURED_CUTS_PER_SOURCE_MAX: Final = 4
"""The most backups for which one source of state, such as a coordinator, keeps a captured state.

A further backup displaces the oldest.
"""
CAPTURED_STATE_EXPIRY_S: Final = 120.0
"""How long a state that was captured for a backup stays in memory while the backup does not read it."""
OFFSETS_PER_PIECE: Final = METADATA_BYTES_PER_REQUEST_MAX // METADATA_BYTES_MAX


@dataclass(slots=True)
class _CapturedState:
    pieces: Iterator[pb.State]
    next_page: int
    expiry: asyncio.TimerHandle


class CapturedBackupStates:
    """Keeps the coordinator and metadata states that a backup captured, until it has read them."""

    def __init__(self) -> None:
        self._states_by_source_and_cut: dict[str, dict[int, _CapturedState]] = {}

    def add(self, source: str, cut_id: int, pieces: Iterator[pb.State], page: int = 0) -> None:
        """Keep the unread part of one source's state, such as a coordinator's, for the backup `cut_id`.

        `pieces` yields that state as a series of small `State` messages. `page` is the number of the page
        that the backup must request next.
        """
        captured_states_by_cut_id = self._states_by_source_and_cut.setdefault(source, {})
        if len(captured_states_by_cut_id) >= CAPTURED_CUTS_PER_SOURCE_MAX:
            captured_states_by_cut_id.pop(next(iter(captured_states_by_cut_id))).expiry.cancel()
        expiry_timer = asyncio.get_running_loop().call_later(
            CAPTURED_STATE_EXPIRY_S, captured_states_by_cut_id.pop, cut_id, None
        )
        captured_states_by_cut_id[cut_id] = _CapturedState(pieces, page, expiry_timer)

    async def capture_coordinator_state(
        self, coordinators: CoordinatorSet[Any], partition: LocalPartition, request: PinRequest
    ) -> PinResponse:
        """Capture a coordinator's committed state for a backup, and return that state's version.

        Nothing is kept if the backup already has that version.
        """
        coordinator = coordinators.coordinator_on(partition)
        topic_name = coordinators.topic.name
        state, applied_end = await coordinator.read(lambda state: (state, coordinator.applied_end))
        version = f"{partition.topic_id}.{recovery_epoch_of(coordinator.term)}.{applied_end}"
        if version != request.known_version:
            self.add(
                f"{topic_name}/{partition.number}",
                request.cut_id,
                _ENCODER_BY_TOPIC[topic_name](state),
            )
        return PinResponse(version=version)

    async def read_page(self, request: ReadCutRequest) -> ReadCutResponse:
        """Serialize and return the next page of a state that a backup has captured.

        Raises LEADER_NOT_AVAILABLE if that state is gone, so that the backup must capture it again.
        """
        captured_state = self._states_by_source_and_cut.get(request.source, {}).pop(
            request.cut_id, None
        )
        if captured_state is None or captured_state.next_page != request.page:
            raise leader_unavailable_error(
                f"the cut of {request.source[:99]!r} has expired, or its leader has changed"
            )
        captured_state.expiry.cancel()
        page = bytearray()
        for piece_count, state_piece in enumerate(captured_state.pieces, start=1):
            page += state_piece.SerializeToString(deterministic=True)
            if len(page) >= PAGE_BYTES:
                self.add(request.source, request.cut_id, captured_state.pieces, request.page + 1)
                return ReadCutResponse(state=bytes(page))
            if piece_count % PIECES_PER_YIELD == 0:
                await asyncio.sleep(0)
        return ReadCutResponse(state=bytes(page), is_last=True)


def _export_consumer_groups(state: CoordinatorState) -> Iterator[pb.State]:
    for group in state.groups.values():
        group_piece = pb.Group(
            name=group.name, creator=group.creator, has_members=bool(group.members)
        )
        for topic_id, commits in group.commits.items():
            for partition_number, commit in commits.items():
                if len(group_piece.offsets) == OFFSETS_PER_PIECE:
                    yield pb.State(groups=[group_piece])
                    group_piece.ClearField("offsets")
                group_piece.offsets.add(
                    topic_id=topic_id,
                    partition=partition_number,
                    offset=commit.offset,
                    # A restored log has other terms, which a consumer would take for lost records.
                    leader_term=commit.leader_term if commit.negative_offset else 0,
                    metadata=commit.metadata,
                )
        yield pb.State(groups=[group_piece])


def _export_queues(state: queues.QueueStates) -> Iterator[pb.State]:
    for name in sorted(state):
        yield pb.State(queues=QueuesSnapshot.FromString(state[name].snapshot).queues)


def _export_scheduled_messages(state: schedules.ScheduleStates) -> Iterator[pb.State]:
    for topic_id in sorted(state):
        for entry in state[topic_id].pending:
            yield pb.State(scheduled=[ScheduleChange(topic_id=topic_id, added=entry.parsed())])


def _export_schema_registry(state: registry.RegistryState) -> Iterator[pb.State]:
    for entry in state.schemas:
        versions = (version.to_stored() for version in state.versions_with_schema(entry.schema_id))
        yield pb.State(schemas=[RegistrySnapshot(schemas=[entry.to_stored()], versions=versions)])
    for config in state.configs:
        yield pb.State(schemas=[RegistrySnapshot(configs=[config])])
    yield pb.State(schemas=[RegistrySnapshot(last_schema_id=state.last_schema_id)])


def _export_erasures(state: ErasureListState) -> Iterator[pb.State]:
    return map(pb.State.FromString, state.entries)


_ENCODER_BY_TOPIC: Final[Mapping[str, Callable[[Any], Iterator[pb.State]]]] = {
    internal_topics.CONSUMER_OFFSETS_TOPIC: _export_consumer_groups,
    internal_topics.QUEUES_TOPIC: _export_queues,
    internal_topics.SCHEDULES_TOPIC: _export_scheduled_messages,
    internal_topics.SCHEMAS_TOPIC: _export_schema_registry,
    internal_topics.ERASURES_TOPIC: _export_erasures,
    internal_topics.MESSAGING_TOPIC: export_messaging_catalog,
    internal_topics.SESSIONS_TOPIC: export_messaging_catalog,
}
