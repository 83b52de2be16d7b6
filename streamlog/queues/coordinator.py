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
from streamlog.coordinators.coordinator import Coordinator
from streamlog.coordinators.coordinators import Coordinators
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import QUEUES
from streamlog.model.partitioning import PartitionId
from streamlog.model.settings.live import LiveSettings
from streamlog.model.settings.queue import PRIORITIES
from streamlog.partitions.leader_calls import unavailable
from streamlog.queues.allowance import NodeLimits
from streamlog.queues.core.definition import bound_topics, checked, named_topics
from streamlog.queues.core.sessions import StateBudget
from streamlog.queues.core.state import (
    QueueMachine,
    QueueState,
    State,
    add_definition,
    change_of,
    key_of,
)
from streamlog.queues.metadata_watch import MetadataWatch
from streamlog.queues.queue import Queue
from streamlog.queues.tails import Tails
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.topics import ends_of, require_topics
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange, QueueHead
from streamlog.serving.error_mapping import to_streamlog_error
from streamlog.v1 import queue_service_pb2 as pb

RESTART_S: Final = 0.5
STARTS_AT_ONCE: Final = 10
"""A new coordinator starts this many queues in each turn of the event loop."""
IDS_PER_RECOVERY: Final = 1 << 48
"""Each forced recovery starts a new range of this many message ids, because workers may still hold
receipts for ids that the recovery lost.
"""

_LOG = logging.getLogger(__name__)


def log_failure(error: BaseException) -> None:
    """Log a coordinator's failure, with a traceback unless it is a replication error."""
    defect = None if isinstance(error, ReplicationError) else error
    _LOG.error("queue_coordinator_failed", exc_info=defect, extra={"reason": str(error)})


def unknown_queue(name: str) -> StreamlogError:
    return StreamlogError(Reason.UNKNOWN_QUEUE, f"no queue is named {name!r}", {"queue": name})


class Leading:
    """Runs the queues of one partition for one term, and restarts a queue that fails."""

    def __init__(
        self,
        state: Callable[[], State],
        make: Callable[[QueueState, MetadataWatch], Queue],
        topic_access: TopicAccess,
    ) -> None:
        self._state, self._make, self._view = state, make, topic_access.view
        self._tasks, self._metadata = TaskOwner(log_failure), MetadataWatch(topic_access)
        self._known: dict[int, None] = {}
        """Ids of the queues that have a task."""
        self.running: dict[int, Queue] = {}
        self.failures: dict[int, str] = {}
        """The last error of each queue that is waiting to restart."""
        self._is_on_duty, self.is_current = False, True
        self.began_s = asyncio.get_running_loop().time()
        self.on_end: dict[Callable[[], None], None] = {}
        """Callbacks for the end of the term, after which `is_current` is False."""

    def duties(self) -> Sequence[Coroutine[Any, Any, None]]:
        return [self._follow_topics()]

    def end(self, reason: Exception) -> None:
        self._is_on_duty = self.is_current = False
        while self.on_end:
            self.on_end.popitem()[0]()

    def start(self, name: str) -> bool:
        """Start a task for a stored queue. Return False if it has one, or cannot have one now."""
        queue_id = self._id_of(name)
        if queue_id is None or queue_id in self._known or not self._is_on_duty:
            return False
        self._known[queue_id] = None
        self._tasks.start(self._run(name, queue_id), f"queue {name}")
        return True

    def _id_of(self, name: str) -> int | None:
        stored = self._state().get(name)
        return None if stored is None else stored.head.queue_id

    async def _follow_topics(self) -> None:
        self._is_on_duty = True
        try:
            for number, name in enumerate(sorted(self._state()), start=1):
                self.start(name)
                if number % STARTS_AT_ONCE == 0:
                    await asyncio.sleep(0)
                    self._metadata.notify()
            while True:
                await self._view.changed()
                self._metadata.notify()
        finally:
            await self._tasks.stop()

    async def _run(self, name: str, queue_id: int) -> None:
        while self._id_of(name) == queue_id:
            try:
                self.running[queue_id] = self._make(self._state()[name], self._metadata)
                await self.running[queue_id].run()
            except Exception as error:
                if is_defect(error):
                    raise
                self.failures[queue_id] = to_streamlog_error(error).message
            finally:
                self.running.pop(queue_id, None)
            await asyncio.sleep(RESTART_S)
            self.failures.pop(queue_id, None)
        del self._known[queue_id]


class QueueCoordinator(Coordinator[State, QueueChange, QueueChange, Leading]):
    """Creates and finds the queues that are stored in one partition of `__queues`."""

    def __init__(
        self,
        group: ReplicatedGroup,
        *,
        codec: EntryCodec,
        clock: ClusterClock,
        settings: LiveSettings,
        topic_access: TopicAccess,
        tails: Tails,
        random: Random,
        limits: NodeLimits,
        caught_up: asyncio.Event,
    ) -> None:
        super().__init__(group, QueueMachine(), codec, clock, settings)
        self._topic_access, self._random, self._time, self._limits = (
            topic_access,
            random,
            clock,
            limits,
        )
        self._tails, self._caught_up = tails, caught_up
        """An event that is set once the node has the metadata that it missed while it was down."""

    def begin(self) -> Leading:
        state_budget = StateBudget(lambda: self.state)

        def make(stored: QueueState, metadata: MetadataWatch) -> Queue:
            if not self._time.was_confirmed:
                raise unavailable("most nodes must first agree on the time")
            if stored.owner.user and not self._caught_up.is_set():
                raise unavailable("the node has just started, and may have missed a revocation")
            head, first_id = stored.head, recovery_epoch_of(self.term) * IDS_PER_RECOVERY
            head.next_message_id = max(head.next_message_id, first_id)
            stored = replace(stored, head_data=head.SerializeToString())
            return Queue(
                stored,
                self.execute,
                self._topic_access,
                self._tails,
                metadata,
                self._clock,
                self._random,
                self._limits,
                state_budget,
            )

        return Leading(lambda: self.state, make, self._topic_access)

    def follow(self, leading: Leading, records: Sequence[QueueChange], state: State) -> None:
        for each in records:
            if each.head.revision == 1:
                leading.start(each.head.name)

    def machine_failed(self, failure: StateMachineFailed) -> None:
        log_failure(failure)

    def task_failed(self, error: BaseException) -> None:
        log_failure(error)

    async def create(self, request: pb.CreateQueueRequest, owner: Owner) -> pb.CreateQueueResponse:
        """Create a queue. The owner's permissions for its definition must already have been checked."""
        definition = checked(request.definition)
        needed = bound_topics if request.validate_only else named_topics
        await require_topics(self._topic_access.view, needed(definition))
        ends = await ends_of(
            self._topic_access, bound_topics(definition) if request.from_end else ()
        )
        change = self.first_change(request.queue, definition, owner, ends)
        if request.validate_only:
            decision = await self.read(lambda state: QueueMachine().decide(state, change))
            return pb.CreateQueueResponse(created=bool(decision.response))
        return pb.CreateQueueResponse(created=bool(await self.execute(change)))

    def first_change(
        self,
        name: str,
        definition: pb.QueueDefinition,
        owner: Owner,
        starts: Mapping[PartitionId, int],
    ) -> QueueChange:
        """Return the change that creates a queue. `starts` has the first offsets of some partitions."""
        head = QueueHead(
            name=name,
            queue_id=self._random.getrandbits(64),
            revision=1,
            created_at_ms=self._clock.wall_ms(),
            recovery_epochs={
                key_of(at): len(each)
                for at, each in self._topic_access.recoveries.items()
                if at in starts
            },
        )
        change = change_of(head, {at: (n,) * PRIORITIES for at, n in starts.items()}, {}, {})
        add_definition(change, definition, owner)
        return change

    async def queue(self, name: str) -> Queue:
        """Return the running queue. Raises UNKNOWN_QUEUE or LEADER_NOT_AVAILABLE."""
        stored = self.state.get(name) or await self.read(lambda state: state.get(name))
        if stored is None:
            raise unknown_queue(name)
        leading, queue_id = self.leading(), stored.head.queue_id
        if queue_id not in leading.running and leading.start(name):
            await asyncio.sleep(0)  # A queue that is asked for starts ahead of the others.
        if queue_id not in leading.running:
            raise unavailable(f"queue {name}: {leading.failures.get(queue_id, 'it is starting')}")
        return leading.running[queue_id]


class QueueCoordinators(Coordinators[QueueCoordinator]):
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
        super().__init__(InternalTopic(QUEUES, settings, cluster), cluster, host)
        self._make = partial(
            QueueCoordinator,
            codec=codec,
            clock=clock,
            settings=settings,
            topic_access=topic_access,
            tails=Tails(topic_access),
            random=random,
            limits=NodeLimits(),
            caught_up=cluster.caught_up,
        )

    def running(self) -> list[Queue]:
        """Return the queues that run on this node."""
        leading = (each.leading() for each in self.coordinators() if each.leads)
        return [queue for each in leading for queue in each.running.values()]

    def make(self, group: ReplicatedGroup) -> QueueCoordinator:
        return self._make(group)

    def failed(self, error: BaseException) -> None:
        log_failure(error)
