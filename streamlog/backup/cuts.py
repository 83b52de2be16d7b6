"""Takes a *cut*: the ends of all partitions and the states of all coordinators, which fit together.

To *pin* a state is to keep a reference to its current, immutable version for the backup to read. A
partition's *bounds* are the start and end offsets of its committed records.

1. Stored queues and the hubs stop trimming their topics. Scheduled messages are pinned.
2. The transaction coordinators pause their commits, and finish the commits that they had decided.
3. Consumer groups and queues are pinned, and then partitions with transactions report their bounds.
4. The transaction coordinators resume, and confirm that their pause was not interrupted.
5. The other partitions report their bounds.
6. The schemas, the list of erased keys, the messaging catalog and the hubs are pinned, and
   `__mailboxes` reports its ends.

Invariants:

- Each transaction is committed in all its partitions, groups and queues, or in none.
- No group or queue has got beyond the end of a partition, and a message that has left a schedule or
  a queue for a topic is in that topic.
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
from streamlog.backup.sources import CapturedBackupStates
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
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import (
    CONSUMER_OFFSETS_TOPIC,
    ERASURES_TOPIC,
    MAILBOXES_TOPIC,
    MESSAGING_TOPIC,
    QUEUES_TOPIC,
    SCHEDULES_TOPIC,
    SCHEMAS_TOPIC,
    SESSIONS_TOPIC,
    TRANSACTIONS_TOPIC,
    is_internal,
)
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.topic import QUEUE_PURPOSE
from streamlog.partitions.leader_calls import PartitionLeaderCalls, leader_unavailable_error
from streamlog.partitions.partition import LocalPartition
from streamlog.partitions.per_partition import CONCURRENT_PARTITIONS_MAX
from streamlog.queues.trim_holds import TrimHolds
from streamlog.transactions.transactions import TransactionCoordinators

EXCLUDE_PATTERNS_MAX: Final = 100
PATTERN_CHARACTERS_MAX: Final = 249
QUEUE_BOUNDS_ATTEMPTS: Final = 20
QUEUE_RETRY_S: Final = 0.1
_CUT_BOUNDS_METHOD = "CutBounds"
_HOLD_TRIMMING_METHOD = "CutHold"
_CAPTURE_STATE_METHOD_PREFIX = "CutPin"
_READ_CUT_METHOD = "CutRead"
_WAIT_FOR_COMMITS_METHOD = "CutDrain"
_PAUSE_COMMITS_METHOD = "CutPause"
_RESUME_COMMITS_METHOD = "CutResume"

_AnswerT = TypeVar("_AnswerT")
_BoundsByPartition = dict[PartitionId, state_pb2.Bounds]


class BackupCutTaker:
    """Takes cuts, the consistent snapshots of the cluster that backups save.

    It serves this node's clients, and answers the other nodes while they take a cut.
    """

    def __init__(
        self,
        cluster: Cluster,
        calls: PartitionLeaderCalls,
        clock: Clock,
        random: Random,
        transactions: TransactionCoordinators,
        sources: Iterable[CoordinatorSet[Any]],
        holds: TrimHolds,
    ) -> None:
        self._cluster = cluster
        self._calls = calls
        self._clock = clock
        self._random = random
        self._transactions = transactions
        self._captured_states = CapturedBackupStates()
        self._queue_trimming_holds = holds
        calls.register(_HOLD_TRIMMING_METHOD, pb.HoldQueuesRequest, self._serve_trimming_hold)
        calls.register(_CUT_BOUNDS_METHOD, BoundsRequest, frames.read_partition_bounds)
        calls.register(
            _READ_CUT_METHOD,
            pb.ReadCutRequest,
            lambda _, request: self._captured_states.read_page(request),
        )
        for coordinators in sources:
            calls.register(
                _CAPTURE_STATE_METHOD_PREFIX + coordinators.topic.name,
                PinRequest,
                partial(self._captured_states.capture_coordinator_state, coordinators),
            )
        for step_method in (
            _WAIT_FOR_COMMITS_METHOD,
            _PAUSE_COMMITS_METHOD,
            _RESUME_COMMITS_METHOD,
        ):
            calls.register(
                step_method, PauseRequest, partial(self._serve_commit_pause_step, step_method)
            )

    async def take_cut(self, request: pb.TakeCutRequest) -> pb.TakeCutResponse:
        """Take a consistent snapshot ("cut") of all partition ends and coordinator states for a backup.

        The states are kept in memory for `read_cut`. Raises a retriable StreamlogError if a leader is
        missing or has changed.
        """
        _check_exclusion_patterns(request.excluded)
        cut = pb.TakeCutResponse(
            cut_id=self._random.getrandbits(64), taken_at_ms=self._clock.wall_ms()
        )
        capture_states = partial(self._capture_coordinator_states, cut, request.known)
        initial_metadata = await self._cluster.operations.fetch_current_metadata()
        if request.hold_id:
            await self.hold_queue_trimming(pb.HoldQueuesRequest(hold_id=request.hold_id))
        await capture_states(initial_metadata, SCHEDULES_TOPIC)
        capture_groups_and_queues = partial(
            capture_states, initial_metadata, CONSUMER_OFFSETS_TOPIC, QUEUES_TOPIC
        )
        bounds = await self._pin_with_commits_paused(
            cut.cut_id, initial_metadata, request.excluded, capture_groups_and_queues
        )

        metadata = await self._cluster.operations.fetch_current_metadata()
        included_partitions = await _partitions_to_save(metadata, request.excluded)
        other_bounds = await self._fetch_bounds(
            metadata,
            [partition_id for partition_id in included_partitions if partition_id not in bounds],
        )
        was_internal_topic_created = any(
            name in metadata.topics_by_name and name not in initial_metadata.topics_by_name
            for name in (CONSUMER_OFFSETS_TOPIC, TRANSACTIONS_TOPIC)
        )
        if was_internal_topic_created or any(
            partition_bounds.has_transactions for partition_bounds in other_bounds.values()
        ):
            raise leader_unavailable_error(
                "a partition had its first transaction or offset during the cut"
            )
        earlier_mailbox_bounds = await self._fetch_bounds(
            metadata, _partition_ids_of(metadata.topics_by_name.get(MAILBOXES_TOPIC))
        )
        await capture_states(
            await self._cluster.operations.fetch_current_metadata(),
            SCHEMAS_TOPIC,
            ERASURES_TOPIC,
            MESSAGING_TOPIC,
            SESSIONS_TOPIC,
        )
        latest_metadata = await self._cluster.operations.fetch_current_metadata()
        mailboxes_topic = latest_metadata.topics_by_name.get(MAILBOXES_TOPIC)
        for mailbox_partition, mailbox_bounds in (
            await self._fetch_bounds(latest_metadata, _partition_ids_of(mailboxes_topic))
        ).items():
            mailbox_bounds.start = (
                earlier_mailbox_bounds[mailbox_partition].start
                if mailbox_partition in earlier_mailbox_bounds
                else 0
            )  # The pinned chunks may be older.
            other_bounds[mailbox_partition] = mailbox_bounds
        saved_topics = [topic for topic in metadata.topics.values() if not is_internal(topic.name)]
        topics = _export_topics(
            [*saved_topics, *filter(None, [mailboxes_topic])], bounds | other_bounds
        )

        access_pieces = (
            state_pb2.State(access=entries_to_proto([entry])) for entry in metadata.access.values()
        )
        for source_name, pieces in (("topics", topics), ("access", access_pieces)):
            cut.versions[source_name] = str(cut.cut_id)
            self._captured_states.add(source_name, cut.cut_id, pieces)
        return cut

    async def read_cut(self, request: pb.ReadCutRequest) -> pb.ReadCutResponse:
        """Return one page of the state that `take_cut` captured, from the node that keeps it."""
        topic_name, _, partition_number = request.source.partition("/")
        topic = self._cluster.view.topic(topic_name) if is_internal(topic_name) else None
        for partition_id in _partition_ids_of(topic):
            if str(partition_id[1]) == partition_number:
                return await self._calls.call(
                    partition_id, _READ_CUT_METHOD, request, pb.ReadCutResponse
                )
        return await self._captured_states.read_page(request)

    async def hold_queue_trimming(self, request: pb.HoldQueuesRequest) -> pb.HoldQueuesResponse:
        """Begin, renew or end a period in which queues and MQTT backlogs keep consumed messages for a backup.

        During such a hold, they delete no consumed messages from their topics.
        """
        view = self._cluster.view
        if view.topic(MESSAGING_TOPIC):  # Otherwise some nodes may be too old to know the call.
            await _call_each_partition(
                [
                    partition_id
                    for name in (QUEUES_TOPIC, MESSAGING_TOPIC, SESSIONS_TOPIC)
                    for partition_id in _partition_ids_of(view.topic(name))
                ],
                lambda partition_id: self._calls.call(
                    partition_id, _HOLD_TRIMMING_METHOD, request, Done
                ),
            )
        return pb.HoldQueuesResponse()

    async def _serve_trimming_hold(self, _: LocalPartition, request: pb.HoldQueuesRequest) -> Done:
        (
            self._queue_trimming_holds.release
            if request.release
            else self._queue_trimming_holds.hold
        )(request.hold_id)
        return Done()

    async def _pin_with_commits_paused(
        self,
        cut_id: int,
        metadata: MetadataState,
        excluded_patterns: Sequence[str],
        capture_groups_and_queues: Callable[[], Awaitable[None]],
    ) -> _BoundsByPartition:
        """Pause transaction commits, and meanwhile capture the state of consumer groups and queues.

        Return the offset ranges, read during the pause, of the partitions that have had transactions.
        """
        coordinator_partitions = _partition_ids_of(metadata.topics_by_name.get(TRANSACTIONS_TOPIC))
        if not coordinator_partitions or not (
            included_partitions := await _partitions_to_save(metadata, excluded_patterns)
        ):
            await capture_groups_and_queues()
            return {}

        async def tell(step: str) -> None:
            request = PauseRequest(cut_id=cut_id)
            await _call_each_partition(
                coordinator_partitions,
                lambda partition_id: self._calls.call(partition_id, step, request, Done),
            )

        # While a leader is missing, the cut fails here, and delays no commit.
        group_and_queue_topics = map(
            metadata.topics_by_name.get, (CONSUMER_OFFSETS_TOPIC, QUEUES_TOPIC)
        )
        group_partitions = [
            partition_id
            for topic in group_and_queue_topics
            for partition_id in _partition_ids_of(topic)
        ]
        probed_bounds = await self._fetch_bounds(
            metadata, [*included_partitions, *group_partitions], is_probe=True
        )
        await tell(_WAIT_FOR_COMMITS_METHOD)
        try:
            await tell(_PAUSE_COMMITS_METHOD)
            await capture_groups_and_queues()
            return await self._fetch_bounds(
                metadata,
                [
                    partition_id
                    for partition_id in included_partitions
                    if partition_id in probed_bounds
                    and probed_bounds[partition_id].has_transactions
                ],
            )
        finally:
            await tell(_RESUME_COMMITS_METHOD)

    async def _fetch_bounds(
        self, metadata: MetadataState, partitions: Sequence[PartitionId], *, is_probe: bool = False
    ) -> _BoundsByPartition:
        """Ask the partitions' leaders for the start and end offsets of their committed records.

        The topics of queues that are deleted meanwhile are left out instead of failing the backup.
        Applications may create and delete queues all the time, so a retry would fare no better.
        """
        request = BoundsRequest(is_probe=is_probe)
        bounds_by_partition = _BoundsByPartition()

        async def ask(to: PartitionId, *, is_last: bool) -> None:
            try:
                bounds_by_partition[to] = await self._calls.call(
                    to, _CUT_BOUNDS_METHOD, request, state_pb2.Bounds
                )
            except StreamlogError:
                topic = metadata.topics[to[0]]
                if is_last or metadata.purpose_of(topic) != QUEUE_PURPOSE:
                    raise

        for attempt in range(1, QUEUE_BOUNDS_ATTEMPTS + 1):
            await _call_each_partition(
                partitions, partial(ask, is_last=attempt == QUEUE_BOUNDS_ATTEMPTS)
            )
            if not (
                failed_partitions := [
                    partition_id
                    for partition_id in partitions
                    if partition_id not in bounds_by_partition
                ]
            ):
                break
            await asyncio.sleep(QUEUE_RETRY_S)
            topics = (await self._cluster.operations.fetch_current_metadata()).topics
            partitions = [
                partition_id for partition_id in failed_partitions if partition_id[0] in topics
            ]
        return bounds_by_partition

    async def _capture_coordinator_states(
        self,
        cut: pb.TakeCutResponse,
        known_versions: Mapping[str, str],
        metadata: MetadataState,
        *topic_names: str,
    ) -> None:
        async def pin(partition_id: PartitionId) -> None:
            topic_name = metadata.topics[partition_id[0]].name
            source_name = f"{topic_name}/{partition_id[1]}"
            request = PinRequest(
                cut_id=cut.cut_id, known_version=known_versions.get(source_name, "")
            )
            response = await self._calls.call(
                partition_id, _CAPTURE_STATE_METHOD_PREFIX + topic_name, request, PinResponse
            )
            cut.versions[source_name] = response.version

        topics = map(metadata.topics_by_name.get, topic_names)
        await _call_each_partition(
            [partition_id for topic in topics for partition_id in _partition_ids_of(topic)], pin
        )

    async def _serve_commit_pause_step(
        self, step_method: str, partition: LocalPartition, request: PauseRequest
    ) -> Done:
        coordinator = self._transactions.coordinator_on(partition)
        if step_method == _RESUME_COMMITS_METHOD:
            await coordinator.resume_commits(request.cut_id)
            return Done()
        if step_method == _PAUSE_COMMITS_METHOD:
            coordinator.pause_commits(request.cut_id)
        await coordinator.wait_for_commits()
        return Done()


async def _call_each_partition(
    partitions: Sequence[PartitionId], call_partition: Callable[[PartitionId], Awaitable[_AnswerT]]
) -> dict[PartitionId, _AnswerT]:
    """Call `call_partition` concurrently for every partition, and return the results by partition.

    If a call fails, the others still run, and the first failure is raised at the end.
    """
    results_by_partition: dict[PartitionId, _AnswerT] = {}
    failure: StreamlogError | None = None
    remaining_partitions = iter(partitions)

    async def work() -> None:
        nonlocal failure
        for partition in remaining_partitions:
            try:
                results_by_partition[partition] = await call_partition(partition)
            except StreamlogError as error:
                failure = failure or error
            await asyncio.sleep(0)  # This node's own partitions may answer without waiting.

    await asyncio.gather(*(work() for _ in partitions[:CONCURRENT_PARTITIONS_MAX]))
    if failure is not None:
        raise failure
    return results_by_partition


def _check_exclusion_patterns(patterns: Sequence[str]) -> None:
    longest_length = max(map(len, patterns), default=0)
    if len(patterns) > EXCLUDE_PATTERNS_MAX or longest_length > PATTERN_CHARACTERS_MAX:
        raise StreamlogError(
            Reason.INVALID_REQUEST,
            f"{len(patterns)} patterns of up to {longest_length} characters exclude topics, and at most"
            f" {EXCLUDE_PATTERNS_MAX} of {PATTERN_CHARACTERS_MAX} characters are allowed",
        )


def _partition_ids_of(topic: Topic | None) -> list[PartitionId]:
    return (
        [(partition.topic_id, partition.number) for partition in topic.partitions] if topic else []
    )


async def _partitions_to_save(
    metadata: MetadataState, excluded_patterns: Sequence[str]
) -> list[PartitionId]:
    """Return the partitions that a backup saves: those of all topics but excluded and internal ones.

    A topic whose restore has not finished is left out too, so that it cannot pass for a complete one.
    """
    partition_ids = []
    for visited_topic_count, topic in enumerate(metadata.topics.values(), start=1):
        is_excluded = any(fnmatchcase(topic.name, pattern) for pattern in excluded_patterns)
        if not (is_excluded or is_internal(topic.name) or topic.config.restore_in_progress):
            partition_ids += _partition_ids_of(topic)
        if visited_topic_count % CONCURRENT_PARTITIONS_MAX == 0:
            await asyncio.sleep(0)
    return partition_ids


def _export_topics(
    topics: Iterable[Topic], bounds: _BoundsByPartition
) -> Iterator[state_pb2.State]:
    for topic in sorted(topics, key=lambda topic: topic.name):
        saved_topic = state_pb2.Topic(
            name=topic.name,
            topic_id=topic.topic_id,
            settings=dict(topic.overrides),
            replication_factor=len(topic.partitions[0].replicas),
            partitions=[
                bounds[partition_id]
                for partition_id in _partition_ids_of(topic)
                if partition_id in bounds
            ],
        )
        yield state_pb2.State(topics=[saved_topic])
