"""The coordinator of the consumer groups in one partition of `__consumer_offsets`.

Its base class in `streamlog.coordinators` replays the log and handles changes of leader.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import cast

from consumer_groups.commands import (
    AcknowledgeRevocation,
    BatchedCommits,
    Command,
    CommitOffsets,
    DeleteGroup,
    DeleteOffsets,
    ExpireOffsets,
    Join,
    Leave,
    MemberCommit,
    NonMemberCommit,
    OffsetToCommit,
    PollingHeartbeat,
    ResetOffsets,
    ResolveStagedOffsets,
    StageOffsets,
)
from consumer_groups.coordinator import queries
from consumer_groups.coordinator.state import CoordinatorState
from consumer_groups.deadlines import MemberInactivity, StalledMember, UnownedPartition
from consumer_groups.errors import GroupError
from consumer_groups.errors import GroupErrorReason as GroupReason
from consumer_groups.records import OffsetsStaged, Record, StagingEnded
from consumer_groups.responses import (
    BatchedCommitsResult,
    MemberAssignment,
    MemberNotifications,
    OffsetsRemoved,
    PollResult,
    Response,
)
from consumer_groups.types import (
    Commit,
    Epoch,
    GroupName,
    MemberId,
    MemberInfo,
    TopicCatalog,
    TopicPartition,
)
from replication.errors import ReplicationError, StateMachineFailed
from replication.group import ReplicatedGroup
from replication.log import EntryCodec
from replication.ports import Clock
from streamlog.coordinators.coordinator import PartitionCoordinator
from streamlog.groups.catalogs import TopicCatalogCache, have_same_topics
from streamlog.groups.counters import GroupCounters
from streamlog.groups.findings import AlarmThresholds, Finding
from streamlog.groups.held import InProgressOffsetRange
from streamlog.groups.leader_state import GroupLeaderState
from streamlog.groups.machine import GroupMachine
from streamlog.groups.sessions import MemberSession
from streamlog.groups.waiting_commits import CommitBatcher
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings

_log = logging.getLogger(__name__)


class GroupCoordinator(PartitionCoordinator[CoordinatorState, Command, Record, GroupLeaderState]):
    """Coordinates the consumer groups that are stored in one partition of `__consumer_offsets`.

    It serves their members, operators and the metrics. Its methods raise GroupError in addition to the
    errors of every `PartitionCoordinator`.
    """

    def __init__(
        self,
        group: ReplicatedGroup,
        codec: EntryCodec,
        clock: Clock,
        catalogs: TopicCatalogCache,
        settings: LiveSettings,
        counters: GroupCounters,
    ) -> None:
        super().__init__(group, GroupMachine(), codec, clock, settings)
        self._topic_catalog_cache = catalogs
        self._counters = counters

    # Members.

    async def join(
        self, name: GroupName, info: MemberInfo, epoch: Epoch, user: str = ""
    ) -> MemberSession:
        """Add or reconnect a member, and return a new session that will send its assignment.

        If the group is new, `user` becomes its creator.
        """
        leader_state = self.leader_state()
        await self._execute_join(leader_state, name, info, epoch, user)
        if self._leader_state is not leader_state:
            raise self.not_leader_error()
        return leader_state.open_session(name, info.member_id)

    async def update_member(
        self, session: MemberSession, member_info: MemberInfo, epoch: Epoch
    ) -> None:
        """Update the subscription and the settings of a connected member."""
        leader_state = self._leader_state_for_session(session)
        leader_state.record_contact(session)
        await self._execute_join(leader_state, session.group, member_info, epoch)
        session.mark_assignment_due()

    async def _execute_join(
        self,
        leader_state: GroupLeaderState,
        group_name: GroupName,
        member_info: MemberInfo,
        epoch: Epoch,
        user: str = "",
    ) -> None:
        catalog = self._topic_catalog_cache.current()
        with leader_state.track_join(group_name, member_info) as is_instance_connected:
            now_ms = self._clock.wall_ms()
            await self._execute(
                Join(
                    group_name,
                    member_info,
                    catalog,
                    now_ms,
                    epoch,
                    holder_connected=is_instance_connected,
                    user=user,
                )
            )
        self.refresh_topics_if_changed(group_name, catalog)

    async def poll(self, command: PollingHeartbeat) -> PollResult:
        """Handle a heartbeat of a Kafka KIP-848 consumer, and return its assignment.

        Such a consumer cannot take over the instance id of a native member that is connected.
        """
        leader_state = self.leader_state()
        group_name = command.group
        with leader_state.track_join(group_name, command.member) as is_instance_connected:
            response = await self._execute(
                replace(command, is_instance_connected=is_instance_connected)
            )
        leader_state.record_kafka_member_contact(group_name, command.member.member_id)
        self.refresh_topics_if_changed(group_name, command.catalog)
        return cast("PollResult", response)

    def on_disconnected(self, session: MemberSession) -> None:
        """End a member's session, because its gRPC stream has closed. It stays in its group for now."""
        session.end(None)
        if self._leader_state is not None:
            self._leader_state.on_disconnected(session)

    async def heartbeat(
        self, session: MemberSession, epoch: Epoch, assigned_count: int, handled_count: int
    ) -> queries.HeartbeatResult:
        """Renew the member's session, and resend its assignment if it has missed the latest one."""
        self._leader_state_for_session(session).record_contact(session, handled_count)
        heartbeat_result = await self.read(
            lambda state: queries.check_heartbeat(
                state, session.group, session.member_id, epoch, assigned_count
            )
        )
        if not heartbeat_result.is_up_to_date:
            session.mark_assignment_due()
        return heartbeat_result

    async def acknowledge_revocation(
        self, session: MemberSession, epoch: Epoch, revoked_partitions: Sequence[TopicPartition]
    ) -> None:
        """Record that the member has released `revoked_partitions`, and send it its new assignment."""
        self._leader_state_for_session(session).record_contact(session)
        await self._execute(
            AcknowledgeRevocation(
                session.group, session.member_id, epoch, tuple(revoked_partitions)
            )
        )
        session.mark_assignment_due()

    async def commit(
        self, session: MemberSession, epoch: Epoch, offsets: Sequence[OffsetToCommit]
    ) -> None:
        """Store the member's offsets, and return once they are committed."""
        leader_state = self._leader_state_for_session(session)
        leader_state.record_contact(session)
        await leader_state.commits.add(
            CommitOffsets(
                session.group, session.member_id, epoch, tuple(offsets), self._clock.wall_ms()
            )
        )

    async def leave(self, session: MemberSession) -> None:
        """Remove the member from its group, and return once that is committed."""
        leader_state = self._leader_state_for_session(session)
        # Disconnect first, so that the stream ends normally instead of with UNKNOWN_MEMBER.
        leader_state.on_disconnected(session)
        await self._execute(Leave(session.group, session.member_id, self._clock.wall_ms()))

    def assignment_to_send(self, session: MemberSession) -> tuple[MemberAssignment, MemberInfo]:
        """Return the assignment to send to the member now, and the member's details.

        A newly assigned partition comes with its committed offset. It is therefore left out while an
        open transaction may still change that offset.
        """
        assignment = queries.current_assignment(self.state, session.group, session.member_id)
        group = self.state.groups[session.group]
        if partitions_in_open_transactions := group.partitions_in_open_transactions():
            ready_grants = tuple(
                grant
                for grant in assignment.assigned
                if grant.partition not in partitions_in_open_transactions
                or (*grant.partition, grant.epoch) in session.grants
            )
            if len(ready_grants) < len(assignment.assigned) and self._leader_state is not None:
                self._leader_state.sessions_blocked_by_transactions.setdefault(session.group, {})[
                    session
                ] = None
            assignment = replace(assignment, assigned=ready_grants)
        session.grants = {(*grant.partition, grant.epoch) for grant in assignment.assigned}
        return assignment, group.members[session.member_id].info

    def topic_names(self, name: GroupName) -> dict[int, str]:
        """Return the names of the topics that the group reads, by id."""
        group = self.state.groups.get(name)
        return (
            {} if group is None else {topic.topic_id: topic.name for topic in group.topics.values()}
        )

    # Calls from non-members.

    async def commit_as_non_member(
        self, name: GroupName, offsets: Sequence[OffsetToCommit], user: str = ""
    ) -> None:
        """Commit offsets for a caller that is not a member of the group, such as an operator.

        If the group is new, `user` becomes its creator.
        """
        catalog = self._topic_catalog_cache.current()
        now_ms = self._clock.wall_ms()
        await self._execute(NonMemberCommit(name, tuple(offsets), catalog, now_ms, user))
        self.refresh_topics_if_changed(name, catalog)

    async def stage_offsets(self, command: StageOffsets) -> None:
        """Store offsets that a transaction commits, as pending until the transaction ends.

        The command is queued before this coroutine first suspends.
        """
        await self._execute(command)
        self.refresh_topics_if_changed(command.caller.group, command.catalog)

    async def end_staging(self, command: ResolveStagedOffsets) -> None:
        """Commit or discard the pending offsets of a transaction that has ended, if it has any."""
        await self._execute(command)

    async def reset_offsets(self, name: GroupName, offsets: Sequence[OffsetToCommit]) -> Epoch:
        """Set committed offsets, and return the group's resulting epoch."""
        catalog = self._topic_catalog_cache.current()
        response = await self._execute(
            ResetOffsets(name, tuple(offsets), catalog, self._clock.wall_ms())
        )
        self.refresh_topics_if_changed(name, catalog)
        return cast("MemberNotifications", response).group_epoch

    async def delete_offsets(self, name: GroupName, partitions: Iterable[TopicPartition]) -> int:
        """Delete committed offsets, and return how many were deleted."""
        response = await self._execute(DeleteOffsets(name, tuple(partitions)))
        return cast("OffsetsRemoved", response).count

    async def delete_group(self, name: GroupName) -> int:
        """Delete a group, and return how many committed offsets it had."""
        return cast("OffsetsRemoved", await self._execute(DeleteGroup(name))).count

    async def committed_offsets(
        self, name: GroupName, partitions: Sequence[TopicPartition] | None, *, stable: bool = False
    ) -> tuple[dict[TopicPartition, Commit], tuple[TopicPartition, ...]]:
        """Return a group's committed offsets of `partitions`, or of all partitions if that is None.

        The second result lists those of `partitions` that must be read from the start. Both results are
        empty if the group does not exist. With `stable`, raise CONCURRENT_TRANSACTIONS while an open
        transaction may still change one of the offsets.
        """
        catalog = self._topic_catalog_cache.current()
        try:
            commits, partitions_to_read_from_start, group = await self.read(
                lambda state: (
                    queries.committed_offsets(state, name, partitions),
                    queries.partitions_to_read_from_start(state, name, partitions or (), catalog),
                    state.groups[name],
                )
            )
        except GroupError as error:
            if error.reason is GroupReason.UNKNOWN_GROUP:
                return {}, ()
            raise
        partitions_in_open_transactions = (
            group.partitions_in_open_transactions() if stable else frozenset()
        )
        if partitions_in_open_transactions and (
            partitions is None or not partitions_in_open_transactions.isdisjoint(partitions)
        ):
            raise StreamlogError(
                Reason.CONCURRENT_TRANSACTIONS,
                f"an open transaction may still change the offsets of group {name}; try again",
                retry_after_ms=20,
            )
        return commits, partitions_to_read_from_start

    async def list_groups(self) -> tuple[queries.GroupListing, ...]:
        """Return all groups, sorted by name."""
        return await self.read(queries.list_groups)

    async def describe(self, name: GroupName) -> queries.GroupDetails:
        return await self.read(lambda state: queries.describe_group(state, name))

    def is_connected(self, name: GroupName, member_id: MemberId) -> bool:
        """Return whether the member counts as connected.

        A native member needs an open stream to this node. A Kafka consumer always counts, unless it is
        a static member that has left temporarily.
        """
        group = self.state.groups.get(name)
        member = group.members.get(member_id) if group is not None else None
        if member is not None and member.poller is not None:
            return not member.poller.away
        if member is not None and member.protocols:
            return True
        return self._leader_state is not None and self._leader_state.is_connected(name, member_id)

    def inactivity_of(self, name: GroupName, member_id: MemberId) -> MemberInactivity:
        """Return the milliseconds since the member's last contact and since its last progress.

        The second number is 0 while the member owns no partition. Both are 0 for an unknown member.
        """
        inactivity = (
            self._leader_state.inactivity_of(name, member_id)
            if self._leader_state is not None
            else None
        )
        return inactivity or MemberInactivity(0.0, 0.0)

    def records_in_progress(
        self, name: GroupName, member_id: MemberId
    ) -> dict[InProgressOffsetRange, int]:
        """Return the offset ranges that a connected member is working on, and for how many ms."""
        return (
            {}
            if self._leader_state is None
            else self._leader_state.records_in_progress(name, member_id)
        )

    def report_records_in_progress(
        self, session: MemberSession, in_progress_ranges: Iterable[InProgressOffsetRange]
    ) -> None:
        """Store the offset ranges that the member's heartbeat reports as being worked on."""
        session.records_in_progress.report(in_progress_ranges, self._clock.monotonic_ms())

    def findings(self, name: GroupName) -> tuple[Finding, ...]:
        """Return the group's stalled members, unowned partitions and missing topics.

        The result is empty if this node is not the coordinator's leader.
        """
        group = self.state.groups.get(name)
        if self._leader_state is None or group is None:
            return ()
        current_settings = self._settings.current
        thresholds = AlarmThresholds(
            current_settings.groups_alarm_no_progress_ms, current_settings.groups_alarm_unowned_ms
        )
        return self._leader_state.findings(group, thresholds)

    def alarms(self) -> tuple[list[StalledMember], list[UnownedPartition]]:
        """Return the stalled members and unowned partitions that exceed the alarm settings.

        Each comes with its duration in milliseconds. Only the leader returns any.
        """
        current_settings = self._settings.current
        if self._leader_state is None:
            return [], []
        stalled_threshold_ms = current_settings.groups_alarm_no_progress_ms
        unowned_threshold_ms = current_settings.groups_alarm_unowned_ms
        return (
            self._leader_state.stalled_members(stalled_threshold_ms)
            if stalled_threshold_ms
            else [],
            self._leader_state.unowned_partitions(unowned_threshold_ms)
            if unowned_threshold_ms
            else [],
        )

    async def expire_offsets(self, retention_ms: int, now_ms: int) -> None:
        """Delete the offsets of groups that have been empty for `retention_ms`."""
        if self._leader_state is None:
            return
        expired_groups = [
            name
            for name, group in self.state.groups.items()
            if not group.members and now_ms - group.empty_since_ms >= retention_ms
        ]
        for name in sorted(expired_groups):
            try:
                await self._execute(ExpireOffsets(name, retention_ms, now_ms))
            except GroupError:
                continue
            except (ReplicationError, StreamlogError):
                return  # Not the leader any more, or no majority: the next round is soon enough.

    def on_topics_changed(self) -> None:
        """Update the affected groups after the cluster's topics have changed."""
        if self._leader_state is not None:
            self._leader_state.on_topics_changed()

    # Hooks of Coordinator.

    def create_leader_state(self) -> GroupLeaderState:
        _log.info(
            "group_coordinator_leads",
            extra={
                "partition": self.group.creation.partition,
                "term": self.term,
                "groups": len(self.state.groups),
            },
        )
        return GroupLeaderState(
            self.state,
            execute=self._execute,
            now_state=lambda: self.state,
            clock=self._clock,
            catalogs=self._topic_catalog_cache,
            commits=CommitBatcher(
                self.group, self._commit_batch, self.not_leader_error, self._tasks.start
            ),
            no_progress_ms=self._settings.current.groups_no_progress_ms,
        )

    def update_leader_state(
        self, leader_state: GroupLeaderState, records: Sequence[Record], state: CoordinatorState
    ) -> None:
        leader_state.on_groups_changed(dict.fromkeys(record.group for record in records), state)
        leader_state.classic_waiters.wake_for_records(records)
        if leader_state.sessions_blocked_by_transactions:
            for record in records:
                if isinstance(record, StagingEnded | OffsetsStaged):  # Either may release offsets.
                    for session in leader_state.sessions_blocked_by_transactions.pop(
                        record.group, ()
                    ):
                        session.mark_assignment_due()
        self._counters.count_applied_records(records)

    def on_machine_failed(self, failure: StateMachineFailed) -> None:
        _log.error("group_coordinator_failed", extra={"reason": str(failure)})

    def on_task_failed(self, error: BaseException) -> None:
        _log.error("group_task_failed", exc_info=error)

    # Helpers.

    def _leader_state_for_session(self, session: MemberSession) -> GroupLeaderState:
        """Return the in-memory leader state for a member's request. Raise if its session has ended."""
        if session.ended:
            raise session.end_error or self.not_leader_error()
        return self.leader_state()

    async def _execute(self, command: Command) -> Response:
        return cast("Response", await self.execute(command))

    async def _commit_batch(self, commits: tuple[MemberCommit, ...]) -> BatchedCommitsResult:
        command = BatchedCommits(commits, self._topic_catalog_cache.current())
        batch_result = cast("BatchedCommitsResult", await self.execute(command))
        self._counters.count_merged_commits(batch_result)
        return batch_result

    def refresh_topics_if_changed(self, name: GroupName, catalog: TopicCatalog) -> None:
        """Schedule an update of the group's topics if the cluster's topics now differ from `catalog`.

        Call it after a command that used `catalog`. A group that the command created may have missed
        the update that all other groups got.
        """
        if self._leader_state is not None and not have_same_topics(
            self._topic_catalog_cache.current(), catalog
        ):
            self._leader_state.schedule_topic_refresh(name)
