"""Takes a *cut*: the ends of all partitions and the states of all coordinators, which fit together.

1. Stored queues and the hubs stop trimming their topics. Scheduled messages are pinned.
2. The transaction coordinators pause their commits, and finish the commits that they had decided.
3. Consumer groups and queues are pinned, and then the partitions with transactions give their bounds.
4. The coordinators continue, and confirm that their pause was unbroken.
5. The other partitions give their bounds.
6. The schemas, the erasures, the messaging catalog and the hubs are pinned, and `__mailboxes` gives its ends.

Invariants:
- Each transaction is committed in all its partitions, groups and queues, or in none.
- No group or queue has got beyond the end of a partition, and a message that has left a schedule or a
  queue for a topic is in that topic.
- The schema of every record is in the cut, unless it was deleted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from fnmatch import fnmatchcase
from functools import partial
from typing import Any, Final, TypeVar

from replication.ports import Clock, Random
from streamlog.backup import frames
from streamlog.backup.sources import Pins
from streamlog.backup.v1 import backup_service_pb2 as pb
from streamlog.backup.v1 import state_pb2
from streamlog.backup.v1.leaders_pb2 import (
    BoundsRequest,
    Done,
    PauseRequest,
    PinRequest,
    PinResponse,
)
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.metadata.state import MetadataState, Topic
from streamlog.cluster.metadata.stored_access import entries_to_proto
from streamlog.coordinators.coordinators import Coordinators
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import (
    CONSUMER_OFFSETS,
    ERASURES,
    MAILBOXES,
    MESSAGING,
    QUEUES,
    SCHEDULES,
    SCHEMAS,
    SESSIONS,
    TRANSACTIONS,
    is_internal,
)
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.topic import QUEUE
from streamlog.partitions.leader_calls import LeaderCalls, unavailable
from streamlog.partitions.partition import Partition
from streamlog.partitions.per_partition import WIDTH_MAX
from streamlog.queues.trim_holds import TrimHolds
from streamlog.transactions.transactions import Transactions

PATTERNS_MAX: Final = 100
PATTERN_CHARACTERS_MAX: Final = 249
QUEUE_ATTEMPTS: Final = 20
QUEUE_RETRY_S: Final = 0.1
_BOUNDS, _HOLD, _PIN, _READ = "CutBounds", "CutHold", "CutPin", "CutRead"
_DRAIN, _PAUSE, _RESUME = "CutDrain", "CutPause", "CutResume"

_AnswerT = TypeVar("_AnswerT")
_Bounds = dict[PartitionId, state_pb2.Bounds]


class Cuts:
    """Takes cuts, the consistent snapshots of the cluster that backups save.

    It serves this node's clients, and answers the other nodes while they take a cut.
    """

    def __init__(
        self,
        cluster: Cluster,
        calls: LeaderCalls,
        clock: Clock,
        random: Random,
        transactions: Transactions,
        sources: Iterable[Coordinators[Any]],
        holds: TrimHolds,
    ) -> None:
        self._cluster, self._calls, self._clock, self._random = cluster, calls, clock, random
        self._transactions, self._pins, self._holds = transactions, Pins(), holds
        calls.register(_HOLD, pb.HoldQueuesRequest, self._serve_hold)
        calls.register(_BOUNDS, BoundsRequest, frames.bounds_of)
        calls.register(_READ, pb.ReadCutRequest, lambda _, request: self._pins.read(request))
        for each in sources:
            calls.register(
                _PIN + each.topic.name, PinRequest, partial(self._pins.of_coordinator, each)
            )
        for step in (_DRAIN, _PAUSE, _RESUME):
            calls.register(step, PauseRequest, partial(self._serve_step, step))

    async def take(self, request: pb.TakeCutRequest) -> pb.TakeCutResponse:
        """Take a consistent cut of all partitions and coordinators, and pin its state for reading.

        Raises a retriable StreamlogError if a leader is missing or has changed.
        """
        _check_patterns(request.excluded)
        cut = pb.TakeCutResponse(
            cut_id=self._random.getrandbits(64), taken_at_ms=self._clock.wall_ms()
        )
        pin = partial(self._pin, cut, request.known)
        before = await self._cluster.operations.current_metadata()
        if request.hold_id:
            await self.hold(pb.HoldQueuesRequest(hold_id=request.hold_id))
        await pin(before, SCHEDULES)
        pin_groups = partial(pin, before, CONSUMER_OFFSETS, QUEUES)
        bounds = await self._between_commits(cut.cut_id, before, request.excluded, pin_groups)

        metadata = await self._cluster.operations.current_metadata()
        included = await _included(metadata, request.excluded)
        others = await self._bounds(metadata, [each for each in included if each not in bounds])
        is_first_use = any(
            name in metadata.topics_by_name and name not in before.topics_by_name
            for name in (CONSUMER_OFFSETS, TRANSACTIONS)
        )
        if is_first_use or any(each.has_transactions for each in others.values()):
            raise unavailable("a partition had its first transaction or offset during the cut")
        earlier = await self._bounds(metadata, _partitions(metadata.topics_by_name.get(MAILBOXES)))
        await pin(
            await self._cluster.operations.current_metadata(),
            SCHEMAS,
            ERASURES,
            MESSAGING,
            SESSIONS,
        )
        latest = await self._cluster.operations.current_metadata()
        mailboxes = latest.topics_by_name.get(MAILBOXES)
        for at, found in (await self._bounds(latest, _partitions(mailboxes))).items():
            found.start = (
                earlier[at].start if at in earlier else 0
            )  # The pinned chunks may be older.
            others[at] = found
        saved = [each for each in metadata.topics.values() if not is_internal(each.name)]
        topics = _topics([*saved, *filter(None, [mailboxes])], bounds | others)

        access = (
            state_pb2.State(access=entries_to_proto([each])) for each in metadata.access.values()
        )
        for source, pieces in (("topics", topics), ("access", access)):
            cut.versions[source] = str(cut.cut_id)
            self._pins.add(source, cut.cut_id, pieces)
        return cut

    async def read(self, request: pb.ReadCutRequest) -> pb.ReadCutResponse:
        """Return a page of the state that a cut has pinned, from the node that holds it."""
        name, _, number = request.source.partition("/")
        topic = self._cluster.view.topic(name) if is_internal(name) else None
        for to in _partitions(topic):
            if str(to[1]) == number:
                return await self._calls.call(to, _READ, request, pb.ReadCutResponse)
        return await self._pins.read(request)

    async def hold(self, request: pb.HoldQueuesRequest) -> pb.HoldQueuesResponse:
        """Begin, renew or end a hold that keeps stored queues and hubs from trimming their topics."""
        view = self._cluster.view
        if view.topic(MESSAGING):  # Otherwise some nodes may be too old to know the call.
            await _ask_all(
                [
                    to
                    for name in (QUEUES, MESSAGING, SESSIONS)
                    for to in _partitions(view.topic(name))
                ],
                lambda to: self._calls.call(to, _HOLD, request, Done),
            )
        return pb.HoldQueuesResponse()

    async def _serve_hold(self, _: Partition, request: pb.HoldQueuesRequest) -> Done:
        (self._holds.release if request.release else self._holds.hold)(request.hold_id)
        return Done()

    async def _between_commits(
        self,
        cut_id: int,
        metadata: MetadataState,
        excluded: Sequence[str],
        pin_groups: Callable[[], Awaitable[None]],
    ) -> _Bounds:
        """Pause transaction commits, and pin the groups and queues meanwhile.

        Return the bounds, taken during the pause, of the partitions that have had transactions.
        """
        coordinators = _partitions(metadata.topics_by_name.get(TRANSACTIONS))
        if not coordinators or not (included := await _included(metadata, excluded)):
            await pin_groups()
            return {}

        async def tell(step: str) -> None:
            request = PauseRequest(cut_id=cut_id)
            await _ask_all(coordinators, lambda to: self._calls.call(to, step, request, Done))

        # While a leader is missing, the cut fails here, and delays no commit.
        pinned = map(metadata.topics_by_name.get, (CONSUMER_OFFSETS, QUEUES))
        groups = [each for topic in pinned for each in _partitions(topic)]
        probed = await self._bounds(metadata, [*included, *groups], is_probe=True)
        await tell(_DRAIN)
        try:
            await tell(_PAUSE)
            await pin_groups()
            return await self._bounds(
                metadata,
                [each for each in included if each in probed and probed[each].has_transactions],
            )
        finally:
            await tell(_RESUME)

    async def _bounds(
        self, metadata: MetadataState, partitions: Sequence[PartitionId], *, is_probe: bool = False
    ) -> _Bounds:
        """Ask the partitions' leaders for their committed ranges.

        Stored queues that are deleted meanwhile are left out. Applications may create and delete queues
        all the time, so a new cut would fare no better.
        """
        request, found = BoundsRequest(is_probe=is_probe), _Bounds()

        async def ask(to: PartitionId, *, is_last: bool) -> None:
            try:
                found[to] = await self._calls.call(to, _BOUNDS, request, state_pb2.Bounds)
            except StreamlogError:
                topic = metadata.topics[to[0]]
                if is_last or metadata.purpose_of(topic) != QUEUE:
                    raise

        for attempt in range(1, QUEUE_ATTEMPTS + 1):
            await _ask_all(partitions, partial(ask, is_last=attempt == QUEUE_ATTEMPTS))
            if not (failed := [each for each in partitions if each not in found]):
                break
            await asyncio.sleep(QUEUE_RETRY_S)
            topics = (await self._cluster.operations.current_metadata()).topics
            partitions = [each for each in failed if each[0] in topics]
        return found

    async def _pin(
        self,
        cut: pb.TakeCutResponse,
        known: Mapping[str, str],
        metadata: MetadataState,
        *names: str,
    ) -> None:
        async def pin(to: PartitionId) -> None:
            name = metadata.topics[to[0]].name
            source = f"{name}/{to[1]}"
            request = PinRequest(cut_id=cut.cut_id, known_version=known.get(source, ""))
            answer = await self._calls.call(to, _PIN + name, request, PinResponse)
            cut.versions[source] = answer.version

        topics = map(metadata.topics_by_name.get, names)
        await _ask_all([to for topic in topics for to in _partitions(topic)], pin)

    async def _serve_step(self, step: str, partition: Partition, request: PauseRequest) -> Done:
        coordinator = self._transactions.on(partition)
        if step == _RESUME:
            await coordinator.resume_commits(request.cut_id)
            return Done()
        if step == _PAUSE:
            coordinator.pause_commits(request.cut_id)
        await coordinator.finish_commits()
        return Done()


async def _ask_all(
    partitions: Sequence[PartitionId], ask: Callable[[PartitionId], Awaitable[_AnswerT]]
) -> dict[PartitionId, _AnswerT]:
    """Ask every partition, even if some fail, and then raise the first failure."""
    answers: dict[PartitionId, _AnswerT] = {}
    failure: StreamlogError | None = None
    remaining = iter(partitions)

    async def work() -> None:
        nonlocal failure
        for partition in remaining:
            try:
                answers[partition] = await ask(partition)
            except StreamlogError as error:
                failure = failure or error
            await asyncio.sleep(0)  # This node's own partitions may answer without waiting.

    await asyncio.gather(*(work() for _ in partitions[:WIDTH_MAX]))
    if failure is not None:
        raise failure
    return answers


def _check_patterns(patterns: Sequence[str]) -> None:
    longest = max(map(len, patterns), default=0)
    if len(patterns) > PATTERNS_MAX or longest > PATTERN_CHARACTERS_MAX:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"{len(patterns)} patterns of up to {longest} characters exclude topics, and at most"
            f" {PATTERNS_MAX} of {PATTERN_CHARACTERS_MAX} characters are allowed",
        )


def _partitions(topic: Topic | None) -> list[PartitionId]:
    return [(each.topic_id, each.number) for each in topic.partitions] if topic else []


async def _included(metadata: MetadataState, excluded: Sequence[str]) -> list[PartitionId]:
    """Return the partitions to save, without excluded, internal and half-restored topics.

    Half of a restored topic must not pass for a whole one.
    """
    found = []
    for count, topic in enumerate(metadata.topics.values(), start=1):
        is_excluded = any(fnmatchcase(topic.name, pattern) for pattern in excluded)
        if not (is_excluded or is_internal(topic.name) or topic.config.restore_in_progress):
            found += _partitions(topic)
        if count % WIDTH_MAX == 0:
            await asyncio.sleep(0)
    return found


def _topics(topics: Iterable[Topic], bounds: _Bounds) -> Iterator[state_pb2.State]:
    for topic in sorted(topics, key=lambda each: each.name):
        saved = state_pb2.Topic(
            name=topic.name,
            topic_id=topic.topic_id,
            settings=dict(topic.overrides),
            replication_factor=len(topic.partitions[0].replicas),
            partitions=[bounds[each] for each in _partitions(topic) if each in bounds],
        )
        yield state_pb2.State(topics=[saved])
