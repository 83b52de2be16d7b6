"""The coordinators of `__schedules`. Each leader runs one sender per topic that has a schedule."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import Any

from replication.cluster_clock import ClusterClock
from replication.errors import StateMachineFailed
from replication.group import GroupHost, ReplicatedGroup
from replication.log import EntryCodec
from replication.tasks import TaskOwner
from streamlog.cluster.cluster import Cluster
from streamlog.coordinators.coordinator import PartitionCoordinator
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.model.internal_topics import SCHEDULES_TOPIC
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.queues.coordinator import log_failure
from streamlog.queues.schedule.sender import ScheduleSender
from streamlog.queues.schedule.state import ScheduleCommand, ScheduleMachine, ScheduleStates
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.schedules_pb2 import ScheduleChange


class ScheduleSenders:
    """Runs a `ScheduleSender` for each topic whose scheduled messages one coordinator stores.

    An instance lasts for one Raft term in which this node leads the partition of `__schedules`.
    """

    def __init__(
        self, state: Callable[[], ScheduleStates], make: Callable[[int], ScheduleSender]
    ) -> None:
        self._state = state
        self._make_sender = make
        self._sender_missing = asyncio.Event()
        self.running: dict[int, ScheduleSender] = {}

    def background_tasks(self) -> Sequence[Coroutine[Any, Any, None]]:
        return [self._start_missing_senders()]

    def end(self, reason: Exception) -> None:
        pass

    def wake(self, topic_id: int) -> None:
        """Notify the topic's sender that its schedule changed, or start a sender."""
        sender = self.running.get(topic_id)
        (sender.changed if sender else self._sender_missing).set()

    def wake_all(self) -> None:
        """Wake each topic's sender of scheduled messages, so that it checks their owners' permissions again."""
        for sender in self.running.values():
            sender.changed.set()

    async def _start_missing_senders(self) -> None:
        tasks = TaskOwner(log_failure)
        try:
            while True:
                for topic_id in sorted(self._state().keys() - self.running.keys()):
                    self.running[topic_id] = self._make_sender(topic_id)
                    tasks.start(self._run(topic_id), f"schedule of topic {topic_id}")
                await self._sender_missing.wait()
                self._sender_missing.clear()
        finally:
            await tasks.stop()

    async def _run(self, topic_id: int) -> None:
        await self.running[topic_id].run(self._state)
        del self.running[topic_id]


class ScheduleCoordinator(
    PartitionCoordinator[ScheduleStates, ScheduleCommand, ScheduleChange, ScheduleSenders]
):
    """Manages the scheduled messages that are stored in one partition of `__schedules`."""

    _clock: ClusterClock

    def __init__(
        self,
        codec: EntryCodec,
        clock: ClusterClock,
        settings: LiveSettings,
        topic_access: TopicAccess,
        caught_up: asyncio.Event,
        group: ReplicatedGroup,
    ) -> None:
        super().__init__(group, ScheduleMachine(), codec, clock, settings)
        self._topic_access = topic_access
        self._metadata_caught_up = caught_up

    def now_ms(self) -> int:
        """Return the cluster's time.

        Raises LEADER_NOT_AVAILABLE until most nodes have confirmed it, because an unconfirmed clock
        may be years ahead.
        """
        if not self._clock.was_confirmed:
            raise leader_unavailable_error(
                "the clocks of most nodes have not agreed on the time yet"
            )
        return self._clock.wall_ms()

    def unconfirmed_now_ms(self) -> int:
        """Return the cluster's time, even if most nodes have not confirmed it yet.

        Use it for reports only, and never to decide that a message is due.
        """
        return self._clock.wall_ms()

    def create_leader_state(self) -> ScheduleSenders:
        make_sender = partial(
            ScheduleSender,
            execute=self.execute,
            topic_access=self._topic_access,
            now_ms=self.now_ms,
            caught_up=self._metadata_caught_up,
        )
        return ScheduleSenders(lambda: self.state, make_sender)

    def update_leader_state(
        self, senders: ScheduleSenders, records: Sequence[ScheduleChange], state: ScheduleStates
    ) -> None:
        for change in records:
            senders.wake(change.topic_id)

    def on_machine_failed(self, failure: StateMachineFailed) -> None:
        log_failure(failure)

    def on_task_failed(self, error: BaseException) -> None:
        log_failure(error)


class ScheduleCoordinators(CoordinatorSet[ScheduleCoordinator]):
    """Manages the schedule coordinators of a node."""

    def __init__(
        self,
        settings: LiveSettings,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        clock: ClusterClock,
        topic_access: TopicAccess,
    ) -> None:
        super().__init__(InternalTopic(SCHEDULES_TOPIC, settings, cluster), cluster, host)
        self._make = partial(
            ScheduleCoordinator, codec, clock, settings, topic_access, cluster.caught_up
        )
        cluster.view.on_policy_changed(self._on_policy_changed)

    def _on_policy_changed(self) -> None:
        for coordinator in self.coordinators():
            if coordinator.is_leading:
                coordinator.leader_state().wake_all()

    async def start(self) -> None:
        self._start_once_topic_exists()

    def create_coordinator(self, group: ReplicatedGroup) -> ScheduleCoordinator:
        return self._make(group)

    def on_failure(self, error: BaseException) -> None:
        log_failure(error)
