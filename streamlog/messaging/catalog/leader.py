"""Decides the catalog's commands at the leader of `__messaging`, and sends the changes to every node.

A client may bind on one connection and at once publish on another. Each answer to Follow therefore
gives a node a *lease*, and a node routes messages only while it has one.

Invariant: a command is answered only when each member has applied its result, or has no lease that
was granted without that result.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from replication.errors import ReplicationError, StateMachineFailed
from replication.group import GroupHost, ReplicatedGroup
from replication.log import EntryCodec
from replication.ports import Clock, ComputeWorker
from replication.raft.recovery_epochs import recovery_epoch_of
from streamlog.cluster.cluster import Cluster
from streamlog.coordinators.coordinator import PartitionCoordinator
from streamlog.coordinators.coordinators import CoordinatorSet
from streamlog.coordinators.internal_topic import InternalTopic
from streamlog.messaging.catalog.decisions import CatalogDraft
from streamlog.messaging.catalog.state import CatalogMachine, CatalogState, decode_entry
from streamlog.messaging.v1 import catalog_pb2 as pb
from streamlog.messaging.waiting import ChangeSignal
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.internal_topics import MESSAGING_TOPIC
from streamlog.model.messaging.entries import CatalogEntry, CatalogMember
from streamlog.model.settings.live import LiveSettings
from streamlog.partitions.leader_calls import PartitionLeaderCalls, leader_unavailable_error
from streamlog.serving.error_mapping import to_streamlog_error

LEASE_S: Final = 3.0
POLL_S: Final = 0.75
LEADERSHIP_CONFIRMATION_VALID_S: Final = 0.5
"""How long the catalog's leader trusts a majority's confirmation that it still leads.

During that time it renews the nodes' leases without asking the majority again.
"""
LEASE_LAPSED_S: Final = 1.1 * (LEASE_S + LEADERSHIP_CONFIRMATION_VALID_S)
"""The time after which a node's lease has certainly ended, even if its clock runs a tenth slower."""
MEMBER_TIMEOUT_S: Final = 10.0
"""How long a node's process may be silent before it is removed with its transient queues."""
COMMANDS_MAX: Final = 10_000
COMMANDS_PER_BATCH: Final = 100
RECENT_CHANGES_BYTES: Final = 1 << 20
"""The size of the recent changes that the leader keeps. A node that is further behind gets a snapshot."""
VERSIONS_PER_RECOVERY_EPOCH: Final = 1 << 48

_LOG = logging.getLogger(__name__)
_Result = pb.Outcome | StreamlogError
LeaderTask = Callable[["CatalogReplica"], Coroutine[Any, Any, None]]


def log_failure(error: BaseException) -> None:
    """Log the failure of a task of the messaging core."""
    unexpected_error = None if isinstance(error, ReplicationError) else error
    _LOG.error("messaging_failed", exc_info=unexpected_error, extra={"reason": str(error)})


@dataclass(slots=True)
class _Follower:
    """The catalog version and the last contact of one node that polls the leader for changes."""

    last_contact_s: float
    version: int = 0
    epoch: int = 0
    node: int = 0
    silent_rounds: int = 0
    """The number of `POLL_S` intervals that have passed since the node last polled the leader.

    Unlike an elapsed time, this does not grow while the leader itself is paused.
    """


@dataclass(slots=True)
class _PendingCommand:
    """A command that waits to be decided and committed."""

    action: pb.Action
    entry: CatalogEntry | None
    outcome: _Result | None = None


class CatalogLeader:
    """Commits the changes to the messaging catalog, and sends them to every node.

    An instance lasts for one Raft term in which this node leads `__messaging`.
    """

    def __init__(self, replica: CatalogReplica, worker: ComputeWorker) -> None:
        self._replica = replica
        self._worker = worker
        self._monotonic_s = asyncio.get_running_loop().time
        self._term_started_s = self._monotonic_s()
        self._leadership_confirmed_s = -LEADERSHIP_CONFIRMATION_VALID_S
        self._followers: dict[int, _Follower] = {}
        self._full_disk_nodes: set[int] = set()
        """The nodes whose last poll reported a full disk. A node that has left is dropped."""
        self._commands: deque[_PendingCommand] = deque()
        self._recent_changes: dict[int, bytes] = {}
        """The latest serialized changes, each by the catalog version that precedes it."""
        self._recent_changes_bytes = 0
        self._change_signal = ChangeSignal()
        self._has_ended = False

    def background_tasks(self) -> Sequence[Coroutine[Any, Any, None]]:
        extra_tasks = [leader_task(self._replica) for leader_task in self._replica.leader_tasks]
        if self._replica.hub:  # A partition of __sessions has no catalog.
            return extra_tasks
        return [self._commit_commands_loop(), self._remove_unresponsive_nodes(), *extra_tasks]

    def end(self, reason: Exception) -> None:
        self._has_ended = True
        self._change_signal.notify()

    def on_committed(self, change: pb.Change) -> None:
        """Remember a committed change, and wake the nodes that are polling for it."""
        self._recent_changes[change.previous] = change.SerializeToString()
        self._recent_changes_bytes += len(self._recent_changes[change.previous])
        while self._recent_changes_bytes > RECENT_CHANGES_BYTES:
            self._recent_changes_bytes -= len(
                self._recent_changes.pop(next(iter(self._recent_changes)))
            )
        self._change_signal.notify()

    async def serve_poll(self, request: pb.FollowRequest) -> pb.FollowResponse:
        """Answer a node's poll with the catalog changes that the node does not have yet.

        The answer also renews the node's lease, without which the node may not route messages.
        """
        replica = self._replica
        version = request.version
        caller = request.caller
        follower = self._get_or_add_follower(caller)
        follower.last_contact_s = self._monotonic_s()
        follower.silent_rounds = 0
        follower.node = caller.node
        (self._full_disk_nodes.add if request.is_disk_full else self._full_disk_nodes.discard)(
            caller.node
        )
        if is_version_known := version == replica.state.version or version in self._recent_changes:
            follower.version = max(follower.version, version)
            self._change_signal.notify()
        if not replica.state.has_entry(member := CatalogMember(caller.member, caller.node)):
            await self._submit(pb.ACTION_DECLARE, member)
        if (
            now_s := self._monotonic_s()
        ) >= self._leadership_confirmed_s + LEADERSHIP_CONFIRMATION_VALID_S or not is_version_known:
            await replica.read(bool)
            self._leadership_confirmed_s = max(self._leadership_confirmed_s, now_s)
        if request.waits:
            await self._wait_while_leading(lambda: replica.state.version != version, POLL_S)
        if not replica.state.has_entry(member):  # The next leader would not wait for it.
            raise leader_unavailable_error("the node was removed from the messaging catalog")
        response = self._response_with_disk_status()
        while version in self._recent_changes:
            response.changes.add().ParseFromString(self._recent_changes[version])
            version = response.changes[-1].version
        if version != replica.state.version:
            state_without_hub_rows = CatalogState(replica.state.version, replica.state.buckets)
            response = self._response_with_disk_status()
            response.snapshot = await self._worker.run(
                partial(CatalogMachine().snapshot, state_without_hub_rows)
            )
        return response

    def _response_with_disk_status(self) -> pb.FollowResponse:
        """Return a response that lists the nodes with full disks and with free space, if any is full."""
        if not (full_disk_nodes := self._full_disk_nodes):
            return pb.FollowResponse()
        full_disk_nodes.intersection_update(follower.node for follower in self._followers.values())
        contact_cutoff_s = self._monotonic_s() - LEASE_LAPSED_S
        responsive_nodes = {
            follower.node
            for follower in self._followers.values()
            if follower.last_contact_s > contact_cutoff_s
        }
        return pb.FollowResponse(
            full_nodes=sorted(full_disk_nodes),
            nodes_with_room=sorted(responsive_nodes - full_disk_nodes),
        )

    async def execute(self, command: pb.Command) -> pb.Outcome:
        """Commit a command, and wait until every node that routes messages has applied it."""
        if command.caller.epoch < self._get_or_add_follower(command.caller).epoch:
            raise leader_unavailable_error("the node has given up on this command")
        entry = decode_entry(command.entry) if command.action else None
        outcome = await self._submit(command.action, entry)
        if isinstance(entry, CatalogMember):  # The node is stopping, and has given up its lease.
            self._followers.pop(entry.member, None)
            self._change_signal.notify()
        elif entry is not None:
            await self._wait_until_applied(outcome.version)
        return outcome

    async def execute_all(
        self, commands: Sequence[tuple[pb.Action, CatalogEntry]]
    ) -> list[_Result]:
        """Commit commands in order, and wait until every node that routes messages has applied them.

        Unlike `execute`, this is for callers on the leader's own node, whose commands are valid only in
        the current Raft term.
        """
        results = await self._submit_all(commands)
        await self._wait_until_applied(self._replica.state.version)
        return results

    async def _wait_until_applied(self, version: int) -> None:
        """Wait until each node has applied this catalog version, or has lost its lease to route."""
        for member, last_contact_s in [
            (member_id, follower.last_contact_s) for member_id, follower in self._followers.items()
        ]:
            has_applied = partial(self._has_applied, member, version)
            await self._wait_while_leading(
                has_applied, last_contact_s + LEASE_LAPSED_S - self._monotonic_s()
            )

    def _has_applied(self, member: int, version: int) -> bool:
        return member not in self._followers or self._followers[member].version >= version

    def _get_or_add_follower(self, caller: pb.Caller) -> _Follower:
        follower = self._followers.setdefault(caller.member, _Follower(self._term_started_s))
        follower.epoch = max(follower.epoch, caller.epoch)
        return follower

    async def _wait_while_leading(
        self, condition: Callable[[], object], timeout_s: float | None = None
    ) -> None:
        """Wait for a condition or a timeout. Raises LEADERSHIP_LOST if the term ends first."""
        await self._change_signal.wait_until(lambda: self._has_ended or condition(), timeout_s)
        if self._has_ended:
            raise StreamlogError(Reason.LEADERSHIP_LOST, "the messaging catalog has a new leader")

    async def _submit(self, action: pb.Action, entry: CatalogEntry | None) -> pb.Outcome:
        (result,) = await self._submit_all([(action, entry)])
        if isinstance(result, StreamlogError):
            raise result
        return result

    async def _submit_all(
        self, commands: Sequence[tuple[pb.Action, CatalogEntry | None]]
    ) -> list[_Result]:
        if len(self._commands) >= COMMANDS_MAX:
            raise StreamlogError(Reason.OVERLOADED, f"{COMMANDS_MAX:,} declarations are waiting")
        self._commands += (pending_commands := [_PendingCommand(*command) for command in commands])
        self._change_signal.notify()
        await self._wait_while_leading(lambda: pending_commands[-1].outcome is not None)
        return [command.outcome for command in pending_commands if command.outcome is not None]

    async def _commit_commands_loop(self) -> None:
        while True:
            draft = await self._worker.run(partial(CatalogDraft, self._replica.state))
            for entry in draft.topology.entries.values():
                if isinstance(entry, CatalogMember):  # The former leader may have given it a lease.
                    self._followers.setdefault(entry.member, _Follower(self._term_started_s))
            while await self._commit_next_batch(draft):
                pass
            await asyncio.sleep(LEADERSHIP_CONFIRMATION_VALID_S)

    async def _commit_next_batch(self, draft: CatalogDraft) -> bool:
        """Apply the waiting commands to the draft, and commit them as one change of the catalog.

        Return False if the commit has failed, in which case the draft must be discarded.
        """
        await self._change_signal.wait_until(lambda: self._commands)
        batch = [
            self._commands.popleft() for _ in range(min(len(self._commands), COMMANDS_PER_BATCH))
        ]
        results: list[bool | StreamlogError] = []
        for command in batch:
            try:
                results.append(
                    command.entry is not None and draft.apply_command(command.action, command.entry)
                )
            except StreamlogError as refusal:
                results.append(refusal)
        change = draft.take_change(self._replica.next_version_min)
        try:
            is_accepted = await self._replica.execute(change)
            failure = (
                None
                if is_accepted
                else leader_unavailable_error("an earlier declaration was committed late")
            )
        except (StreamlogError, ReplicationError) as error:
            failure = to_streamlog_error(error)
        for command, result in zip(batch, results, strict=True):
            success_outcome = pb.Outcome(version=change.version, changed=result is True)
            command.outcome = failure or (
                result if isinstance(result, StreamlogError) else success_outcome
            )
        self._change_signal.notify()
        return failure is None

    async def _remove_unresponsive_nodes(self) -> None:
        while True:
            await asyncio.sleep(POLL_S)
            for member, follower in list(self._followers.items()):
                follower.silent_rounds += 1
                if follower.silent_rounds * POLL_S > MEMBER_TIMEOUT_S:
                    last_contact_before_removal_s = follower.last_contact_s
                    with suppress(StreamlogError):
                        await self._submit(pb.ACTION_DELETE, CatalogMember(member))
                        if follower.last_contact_s == last_contact_before_removal_s:
                            self._followers.pop(member, None)


class CatalogReplica(PartitionCoordinator[CatalogState, pb.Change, pb.Change, CatalogLeader]):
    """This node's replica of the catalog's log, `__messaging`, or of a partition of `__sessions`.

    A partition of `__sessions` has no catalog entries. It stores only the state of one MQTT hub.
    """

    def __init__(
        self,
        group: ReplicatedGroup,
        hub: int,
        codec: EntryCodec,
        clock: Clock,
        settings: LiveSettings,
        worker: ComputeWorker,
        duties: Sequence[LeaderTask],
    ) -> None:
        super().__init__(group, CatalogMachine(), codec, clock, settings, worker)
        self.hub = hub
        self._worker = worker
        self.leader_tasks = duties

    @property
    def next_version_min(self) -> int:
        """The lowest version that the next catalog change may have.

        It is higher than any version that a forced recovery may have lost.
        """
        return recovery_epoch_of(self.term) * VERSIONS_PER_RECOVERY_EPOCH

    def create_leader_state(self) -> CatalogLeader:
        return CatalogLeader(self, self._worker)

    def update_leader_state(
        self, leader_state: CatalogLeader, records: Sequence[pb.Change], state: CatalogState
    ) -> None:
        for change in records:
            if change.version:
                leader_state.on_committed(change)

    def on_machine_failed(self, failure: StateMachineFailed) -> None:
        log_failure(failure)

    def on_task_failed(self, error: BaseException) -> None:
        log_failure(error)


class CatalogReplicas(CoordinatorSet[CatalogReplica]):
    """Runs a node's replicas of `__messaging` or `__sessions`, and answers calls to the catalog."""

    def __init__(
        self,
        topic: InternalTopic,
        settings: LiveSettings,
        cluster: Cluster,
        host: GroupHost,
        codec: EntryCodec,
        clock: Clock,
        worker: ComputeWorker,
        calls: PartitionLeaderCalls,
    ) -> None:
        super().__init__(topic, cluster, host)
        self.leader_tasks: list[LeaderTask] = []
        """Additional background tasks that run for as long as this node leads a partition."""
        self._replica_arguments = (codec, clock, settings, worker, self.leader_tasks)
        coordinator_on = self.coordinator_on
        if topic.name == MESSAGING_TOPIC:
            calls.register(
                "FollowCatalog",
                pb.FollowRequest,
                lambda partition, request: (
                    coordinator_on(partition).leader_state().serve_poll(request)
                ),
            )
            calls.register(
                "ChangeCatalog",
                pb.Command,
                lambda partition, command: (
                    coordinator_on(partition).leader_state().execute(command)
                ),
            )

    async def start(self) -> None:
        self._start_once_topic_exists()

    def create_coordinator(self, group: ReplicatedGroup) -> CatalogReplica:
        hub_number = 0 if self.topic.name == MESSAGING_TOPIC else group.creation.partition + 1
        return CatalogReplica(group, hub_number, *self._replica_arguments)

    def on_failure(self, error: BaseException) -> None:
        log_failure(error)
