"""The coordinators of `__queues`. The leader of each partition runs the queues stored in it."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final

from replication.background import is_defect
from replication.cluster_clock import ClusterClock
from replication.errors import ReplicationError, StateMachineFailed
from replication.group import GroupHost, ReplicatedGroup
from replication.log import EntryCodec
from replication.ports import Random
from replication.raft.recovery_epochs import recovery_epoch_of
from replication.tasks import TaskOwner
from streamlog.cluster.cluster import Cluster
from streamlog.coordinators.coordinator import PartitionCoordinator
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import QUEUES_TOPIC
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.queue import PRIORITY_LEVELS_MAX
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.allowance import NodeQueueLimits
from streamlog.queues.core.definition import bound_topics, referenced_topics, validated_definition
from streamlog.queues.core.sessions import SessionStateBudget
from streamlog.queues.core.state import (
    QueueMachine,
    QueueState,
    QueueStates,
    add_definition,
    build_change,
    partition_map_key,
)
from streamlog.queues.metadata_watch import MetadataWatch
from streamlog.queues.queue import RunningQueue
from streamlog.queues.tails import PartitionTails
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.topics import partition_ends, require_topics
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange, QueueHead
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1 import queue_service_pb2 as pb

RESTART_DELAY_S: Final = 0.5
STARTS_AT_ONCE: Final = 10
"""A new coordinator starts this many queues in each turn of the event loop."""
IDS_PER_RECOVERY: Final = 1 << 48
"""The size of the range of message ids that a queue uses between two forced recoveries.

Each forced recovery starts a new range, because workers may still hold receipts for ids that the
recovery lost.
"""

_LOG = logging.getLogger(__name__)


def log_failure(error: BaseException) -> None:
    """Log a coordinator's failure, with a traceback unless it is a replication error."""
    unexpected_error = None if isinstance(error, ReplicationError) else error
    _LOG.error("queue_coordinator_failed", exc_info=unexpected_error, extra={"reason": str(error)})


def unknown_native_queue(name: str) -> StreamlogError:
    return StreamlogError(Reason.UNKNOWN_QUEUE, f"no queue is named {name!r}", {"queue": name})


class QueueSupervisor:
    """Runs the queues that one partition of `__queues` stores, and restarts any queue that fails.

    An instance lasts for one Raft term in which this node leads the partition.
    """

    def __init__(
        self,
        state: Callable[[], QueueStates],
        make: Callable[[QueueState, MetadataWatch], RunningQueue],
        topic_access: TopicAccess,
    ) -> None:
        self._state = state
        self._make_queue = make
        self._view = topic_access.view
        self._tasks = TaskOwner(log_failure)
        self._metadata = MetadataWatch(topic_access)
        self._started_ids: dict[int, None] = {}
        """Ids of the queues that have a task."""
        self.running: dict[int, RunningQueue] = {}
        self.failures: dict[int, str] = {}
        """The last error of each queue that is waiting to restart."""
        self._may_start_queues = False
        self.is_current = True
        self.term_started_s = asyncio.get_running_loop().time()
        self.end_callbacks: dict[Callable[[], None], None] = {}
        """Callbacks for the end of the term, after which `is_current` is False."""

    def background_tasks(self) -> Sequence[Coroutine[Any, Any, None]]:
        return [self._start_all_and_watch()]

    def end(self, reason: Exception) -> None:
        self._may_start_queues = self.is_current = False
        while self.end_callbacks:
            self.end_callbacks.popitem()[0]()

    def start_queue(self, name: str) -> bool:
        """Start the task that runs an existing queue, and return whether it was started.

        Return False if the queue is unknown or already runs, or if queues may not be started yet.
        """
        queue_id = self._find_queue_id(name)
        if queue_id is None or queue_id in self._started_ids or not self._may_start_queues:
            return False
        self._started_ids[queue_id] = None
        self._tasks.start(self._run_and_restart(name, queue_id), f"queue {name}")
        return True

    def _find_queue_id(self, name: str) -> int | None:
        queue_state = self._state().get(name)
        return None if queue_state is None else queue_state.head.queue_id

    async def _start_all_and_watch(self) -> None:
        self._may_start_queues = True
        try:
            for queue_number, name in enumerate(sorted(self._state()), start=1):
                self.start_queue(name)
                if queue_number % STARTS_AT_ONCE == 0:
                    await asyncio.sleep(0)
                    self._metadata.notify()
            while True:
                await self._view.wait_for_change()
                self._metadata.notify()
        finally:
            await self._tasks.stop()

    async def _run_and_restart(self, name: str, queue_id: int) -> None:
        while self._find_queue_id(name) == queue_id:
            try:
                self.running[queue_id] = self._make_queue(self._state()[name], self._metadata)
                await self.running[queue_id].run()
            except Exception as error:
                if is_defect(error):
                    raise
                self.failures[queue_id] = to_streamlog_error(error).message
            finally:
                self.running.pop(queue_id, None)
            await asyncio.sleep(RESTART_DELAY_S)
            self.failures.pop(queue_id, None)
        del self._started_ids[queue_id]


class QueueCoordinator(
    PartitionCoordinator[QueueStates, QueueChange, QueueChange, QueueSupervisor]
):
    """Creates and finds the queues that are stored in one partition of `__queues`."""

    def __init__(
        self,
        group: ReplicatedGroup,
        *,
        codec: EntryCodec,
        clock: ClusterClock,
        settings: LiveSettings,
        topic_access: TopicAccess,
        tails: PartitionTails,
        random: Random,
        limits: NodeQueueLimits,
        caught_up: asyncio.Event,
    ) -> None:
        super().__init__(group, QueueMachine(), codec, clock, settings)
        self._topic_access = topic_access
        self._random = random
        self._cluster_clock = clock
        self._limits = limits
        self._tails, self._metadata_caught_up = tails, caught_up
        """An event that is set once the node has the metadata that it missed while it was down."""

    def create_leader_state(self) -> QueueSupervisor:
        state_budget = SessionStateBudget(lambda: self.state)

        def make(queue_state: QueueState, metadata: MetadataWatch) -> RunningQueue:
            if not self._cluster_clock.was_confirmed:
                raise leader_unavailable_error("most nodes must first agree on the time")
            if queue_state.owner.user and not self._metadata_caught_up.is_set():
                raise leader_unavailable_error(
                    "the node has just started, and may have missed a revocation"
                )
            head = queue_state.head
            first_message_id = recovery_epoch_of(self.term) * IDS_PER_RECOVERY
            head.next_message_id = max(head.next_message_id, first_message_id)
            queue_state = replace(queue_state, head_data=head.SerializeToString())
            return RunningQueue(
                queue_state,
                self.execute,
                self._topic_access,
                self._tails,
                metadata,
                self._clock,
                self._random,
                self._limits,
                state_budget,
            )

        return QueueSupervisor(lambda: self.state, make, self._topic_access)

    def update_leader_state(
        self, supervisor: QueueSupervisor, records: Sequence[QueueChange], state: QueueStates
    ) -> None:
        for change in records:
            if change.head.revision == 1:
                supervisor.start_queue(change.head.name)

    def on_machine_failed(self, failure: StateMachineFailed) -> None:
        log_failure(failure)

    def on_task_failed(self, error: BaseException) -> None:
        log_failure(error)

    async def create(self, request: pb.CreateQueueRequest, owner: Owner) -> pb.CreateQueueResponse:
        """Create a queue. The owner's permissions for its definition must already have been checked."""
        definition = validated_definition(request.definition)
        required_topics_of = bound_topics if request.validate_only else referenced_topics
        await require_topics(self._topic_access.view, required_topics_of(definition))
        end_offsets = await partition_ends(
            self._topic_access, bound_topics(definition) if request.from_end else ()
        )
        change = self.creation_change(request.queue, definition, owner, end_offsets)
        if request.validate_only:
            decision = await self.read(lambda state: QueueMachine().decide(state, change))
            return pb.CreateQueueResponse(created=bool(decision.response))
        return pb.CreateQueueResponse(created=bool(await self.execute(change)))

    def creation_change(
        self,
        name: str,
        definition: pb.QueueDefinition,
        owner: Owner,
        start_offsets: Mapping[PartitionId, int],
    ) -> QueueChange:
        """Build the first state change of a new queue, which creates the queue when committed.

        `start_offsets` has the offset at which to begin reading, for the partitions where that is known.
        """
        head = QueueHead(
            name=name,
            queue_id=self._random.getrandbits(64),
            revision=1,
            created_at_ms=self._clock.wall_ms(),
            recovery_epochs={
                partition_map_key(partition): len(cut_offsets)
                for partition, cut_offsets in self._topic_access.recovery_cut_offsets.items()
                if partition in start_offsets
            },
        )
        change = build_change(
            head,
            {
                partition: (offset,) * PRIORITY_LEVELS_MAX
                for partition, offset in start_offsets.items()
            },
            {},
            {},
        )
        add_definition(change, definition, owner)
        return change

    async def running_queue(self, name: str) -> RunningQueue:
        """Return the running queue. Raises UNKNOWN_QUEUE or LEADER_NOT_AVAILABLE."""
        queue_state = self.state.get(name) or await self.read(lambda state: state.get(name))
        if queue_state is None:
            raise unknown_native_queue(name)
        supervisor = self.leader_state()
        queue_id = queue_state.head.queue_id
        if queue_id not in supervisor.running and supervisor.start_queue(name):
            await asyncio.sleep(0)  # A queue that is asked for starts ahead of the others.
        if queue_id not in supervisor.running:
            raise leader_unavailable_error(
                f"queue {name}: {supervisor.failures.get(queue_id, 'it is starting')}"
            )
        return supervisor.running[queue_id]


class QueueCoordinators(CoordinatorSet[QueueCoordinator]):
    """Manages the queue coordinators of a node."""

    def __init__(
        self,
        settings: LiveSettings,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        clock: ClusterClock,
        topic_access: TopicAccess,
        random: Random,
    ) -> None:
        super().__init__(InternalTopic(QUEUES_TOPIC, settings, cluster), cluster, host)
        self._make = partial(
            QueueCoordinator,
            codec=codec,
            clock=clock,
            settings=settings,
            topic_access=topic_access,
            tails=PartitionTails(topic_access),
            random=random,
            limits=NodeQueueLimits(),
            caught_up=cluster.caught_up,
        )

    def running_queues(self) -> list[RunningQueue]:
        """Return the queues that run on this node."""
        supervisors = (
            coordinator.leader_state()
            for coordinator in self.coordinators()
            if coordinator.is_leading
        )
        return [queue for supervisor in supervisors for queue in supervisor.running.values()]

    def create_coordinator(self, group: ReplicatedGroup) -> QueueCoordinator:
        return self._make(group)

    def on_failure(self, error: BaseException) -> None:
        log_failure(error)
