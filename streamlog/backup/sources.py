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
from streamlog.backup.erasures import Erasures
from streamlog.backup.messaging import pieces_of_catalog
from streamlog.backup.v1 import state_pb2 as pb
from streamlog.backup.v1.backup_service_pb2 import ReadCutRequest, ReadCutResponse
from streamlog.backup.v1.leaders_pb2 import PinRequest, PinResponse
from streamlog.coordinators.coordinators import Coordinators
from streamlog.model import internal_topics
from streamlog.partitions.leader_calls import unavailable
from streamlog.partitions.partition import Partition
from streamlog.queues.core import state as queues
from streamlog.queues.schedule import state as schedules
from streamlog.queues.v1.queues_pb2 import QueuesSnapshot
from streamlog.queues.v1.schedules_pb2 import ScheduleChange
from streamlog.registry import state as registry
from streamlog.registry.v1.registry_pb2 import RegistrySnapshot

PAGE_BYTES: Final = 512 << 10
PIECES_PER_TURN: Final = 20
PINS_MAX: Final = 4
"""The most cuts for which one source is pinned at a time. A further cut displaces the oldest."""
PIN_S: Final = 120.0
"""How long a pinned state that nobody reads is kept."""
OFFSETS_PER_PIECE: Final = METADATA_BYTES_PER_REQUEST_MAX // METADATA_BYTES_MAX


@dataclass(slots=True)
class _Pin:
    pieces: Iterator[pb.State]
    next_page: int
    expiry: asyncio.TimerHandle


class Pins:
    """The immutable states that a node keeps for a backup's cut, until they have been read."""

    def __init__(self) -> None:
        self._pins: dict[str, dict[int, _Pin]] = {}

    def add(self, source: str, cut_id: int, pieces: Iterator[pb.State], page: int = 0) -> None:
        """Pin the unread pieces of a source for a cut. `page` is the number of the next page."""
        pins = self._pins.setdefault(source, {})
        if len(pins) >= PINS_MAX:
            pins.pop(next(iter(pins))).expiry.cancel()
        expiry = asyncio.get_running_loop().call_later(PIN_S, pins.pop, cut_id, None)
        pins[cut_id] = _Pin(pieces, page, expiry)

    async def of_coordinator(
        self, coordinators: Coordinators[Any], partition: Partition, request: PinRequest
    ) -> PinResponse:
        """Pin everything that a coordinator had committed before the call."""
        coordinator, name = coordinators.on(partition), coordinators.topic.name
        state, applied = await coordinator.read(lambda state: (state, coordinator.applied))
        version = f"{partition.topic_id}.{recovery_epoch_of(coordinator.term)}.{applied}"
        if version != request.known_version:
            self.add(f"{name}/{partition.number}", request.cut_id, _PIECES[name](state))
        return PinResponse(version=version)

    async def read(self, request: ReadCutRequest) -> ReadCutResponse:
        """Return the next page. Raises LEADER_NOT_AVAILABLE if the caller needs a new cut."""
        pin = self._pins.get(request.source, {}).pop(request.cut_id, None)
        if pin is None or pin.next_page != request.page:
            raise unavailable(
                f"the cut of {request.source[:99]!r} has expired, or its leader has changed"
            )
        pin.expiry.cancel()
        page = bytearray()
        for count, piece in enumerate(pin.pieces, start=1):
            page += piece.SerializeToString(deterministic=True)
            if len(page) >= PAGE_BYTES:
                self.add(request.source, request.cut_id, pin.pieces, request.page + 1)
                return ReadCutResponse(state=bytes(page))
            if count % PIECES_PER_TURN == 0:
                await asyncio.sleep(0)
        return ReadCutResponse(state=bytes(page), is_last=True)


def _of_groups(state: CoordinatorState) -> Iterator[pb.State]:
    for group in state.groups.values():
        piece = pb.Group(name=group.name, creator=group.creator, has_members=bool(group.members))
        for topic_id, commits in group.commits.items():
            for number, commit in commits.items():
                if len(piece.offsets) == OFFSETS_PER_PIECE:
                    yield pb.State(groups=[piece])
                    piece.ClearField("offsets")
                piece.offsets.add(
                    topic_id=topic_id,
                    partition=number,
                    offset=commit.offset,
                    # A restored log has other terms, which a consumer would take for lost records.
                    leader_term=commit.leader_term if commit.negative_offset else 0,
                    metadata=commit.metadata,
                )
        yield pb.State(groups=[piece])


def _of_queues(state: queues.State) -> Iterator[pb.State]:
    for name in sorted(state):
        yield pb.State(queues=QueuesSnapshot.FromString(state[name].snapshot).queues)


def _of_schedules(state: schedules.State) -> Iterator[pb.State]:
    for topic_id in sorted(state):
        for entry in state[topic_id].pending:
            yield pb.State(scheduled=[ScheduleChange(topic_id=topic_id, added=entry.parsed())])


def _of_registry(state: registry.State) -> Iterator[pb.State]:
    for entry in state.schemas:
        versions = (each.stored() for each in state.uses_of(entry.schema_id))
        yield pb.State(schemas=[RegistrySnapshot(schemas=[entry.stored()], versions=versions)])
    for config in state.configs:
        yield pb.State(schemas=[RegistrySnapshot(configs=[config])])
    yield pb.State(schemas=[RegistrySnapshot(last_schema_id=state.last_schema_id)])


def _of_erasures(state: Erasures) -> Iterator[pb.State]:
    return map(pb.State.FromString, state.entries)


_PIECES: Final[Mapping[str, Callable[[Any], Iterator[pb.State]]]] = {
    internal_topics.CONSUMER_OFFSETS: _of_groups,
    internal_topics.QUEUES: _of_queues,
    internal_topics.SCHEDULES: _of_schedules,
    internal_topics.SCHEMAS: _of_registry,
    internal_topics.ERASURES: _of_erasures,
    internal_topics.MESSAGING: pieces_of_catalog,
    internal_topics.SESSIONS: pieces_of_catalog,
}
