"""Holds the state that a group coordinator keeps in memory for one term as the leader.

A new leader inherits none of it. No member is connected, every member gets a full session timeout,
and every group's topics are checked once.

Invariant: a member has at most one session here. A new stream replaces the previous one.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, Final

from consumer_groups.commands import Command, ExpireMember, TopicsChanged
from consumer_groups.coordinator.queries import groups_to_refresh
from consumer_groups.coordinator.state import CoordinatorState, Group
from consumer_groups.deadlines import (
    MemberDeadlines,
    MemberInactivity,
    StalledMember,
    UnownedPartition,
)
from consumer_groups.errors import GroupError
from consumer_groups.errors import GroupErrorReason as GroupReason
from consumer_groups.responses import MemberExpiryResult, Response
from consumer_groups.types import (
    GroupName,
    InstanceId,
    MemberId,
    MemberInfo,
    TopicCatalog,
)
from replication.errors import ReplicationError
from replication.intervals import gather_bounded
from replication.ports import Clock
from streamlog.groups.catalogs import TopicCatalogCache, have_same_topics
from streamlog.groups.classic_waits import ClassicGroupWaiters
from streamlog.groups.findings import AlarmThresholds, Finding, find_group_problems
from streamlog.groups.held import InProgressOffsetRange
from streamlog.groups.sessions import MemberSession
from streamlog.groups.waiting_commits import CommitBatcher
from streamlog.model.errors import Reason, StreamlogError

CONCURRENT_COMMANDS_MAX: Final = 64
"""The most member expiries, or refreshes of groups' topics, that run concurrently."""
REFRESH_RETRY_MS: Final = 1_000
"""The delay before a failed refresh of a group's topics is retried."""

ExecuteCommand = Callable[[Command], Awaitable[Response]]

_log = logging.getLogger(__name__)


class GroupLeaderState:
    """Runs a group coordinator's timers, member sessions and topic refreshes for one term as leader."""

    def __init__(
        self,
        state: CoordinatorState,
        *,
        execute: ExecuteCommand,
        now_state: Callable[[], CoordinatorState],
        clock: Clock,
        catalogs: TopicCatalogCache,
        commits: CommitBatcher,
        no_progress_ms: int,
    ) -> None:
        """Create the state for a new term as leader, and give every member a full session timeout from now.

        If `no_progress_ms` is 0, no member expires for lack of progress. `execute` runs a command on the
        coordinator's state machine, and raises the errors of the state machine runtime.
        """
        self._execute_command = execute
        self._get_coordinator_state = now_state
        self._clock = clock
        self._topic_catalog_cache = catalogs
        self._deadlines = MemberDeadlines(state, clock.monotonic_ms(), no_progress_ms or None)
        self._sessions: dict[GroupName, dict[MemberId, MemberSession]] = {}
        self._joining_member_by_instance_id: dict[tuple[GroupName, InstanceId], MemberId] = {}
        self.sessions_blocked_by_transactions: dict[GroupName, dict[MemberSession, None]] = {}
        """By group, the sessions of the members that are not yet told of a newly assigned partition.

        The partition is withheld while an open transaction may still change its committed offset.
        """
        self.commits = commits
        self.classic_waiters = ClassicGroupWaiters()
        self._next_deadline_check_ms = float("inf")
        self._earlier_deadline_event = asyncio.Event()
        self._groups_to_refresh: dict[GroupName, None] = {}
        self._topic_refresh_due = asyncio.Event()

    def background_tasks(self) -> Sequence[Coroutine[Any, Any, None]]:
        """Return the coroutines that run for as long as this node leads."""
        return self.watch_deadlines(), self.watch_topics()

    # Applied records.

    def on_groups_changed(self, group_names: Iterable[GroupName], state: CoordinatorState) -> None:
        """Update the timers, assignments and streams of groups that have changed."""
        now_ms = self._clock.monotonic_ms()
        for name in group_names:
            group = state.groups.get(name)
            if not self._deadlines.update_group(name, group, now_ms):
                continue  # A change such as a commit affects no other member.
            for session in list(self._sessions.get(name, {}).values()):
                self._update_session(session, group)
        next_deadline_ms = self._deadlines.next_deadline_ms()
        if next_deadline_ms is not None and next_deadline_ms < self._next_deadline_check_ms:
            self._earlier_deadline_event.set()

    def _update_session(self, session: MemberSession, group: Group | None) -> None:
        member = group.members.get(session.member_id) if group is not None else None
        if member is not None:
            session.on_member_updated(member)
            return
        session.end(member_removed_error(session.group, session.member_id))
        self.on_disconnected(session)

    # Streams.

    @contextmanager
    def track_join(self, name: GroupName, info: MemberInfo) -> Iterator[bool]:
        """Mark a join as in progress for the `with` block, to detect duplicate static members.

        Yield whether another member with the same instance id is connected or is joining too.
        """
        if not info.instance_id:
            yield False
            return
        group_and_instance_id = name, info.instance_id
        group = self._get_coordinator_state().groups.get(name)
        current_member_id = group.instances.get(info.instance_id) if group is not None else None
        is_active_by_member_id = {
            current_member_id: self.is_connected(name, current_member_id),
            self._joining_member_by_instance_id.get(group_and_instance_id): True,
        }
        has_active_duplicate = any(
            is_active and other_member_id is not None and other_member_id != info.member_id
            for other_member_id, is_active in is_active_by_member_id.items()
        )
        self._joining_member_by_instance_id.setdefault(group_and_instance_id, info.member_id)
        try:
            yield has_active_duplicate
        finally:
            if self._joining_member_by_instance_id.get(group_and_instance_id) == info.member_id:
                del self._joining_member_by_instance_id[group_and_instance_id]

    def open_session(self, name: GroupName, member_id: MemberId) -> MemberSession:
        """Create the session of a member that has joined. Raises GroupError(UNKNOWN_MEMBER)."""
        group = self._get_coordinator_state().groups.get(name)
        member = group.members.get(member_id) if group is not None else None
        if member is None:
            raise member_removed_error(name, member_id)
        sessions = self._sessions.setdefault(name, {})
        previous_session = sessions.get(member_id)
        if previous_session is not None:
            self.sessions_blocked_by_transactions.get(name, {}).pop(previous_session, None)
            previous_session.end(
                StreamlogError(
                    Reason.STREAM_REPLACED,
                    f"member {member_id} of group {name} has opened another stream",
                )
            )
        session = sessions[member_id] = MemberSession(name, member_id)
        session.on_member_updated(member)
        self._deadlines.record_contact(name, member_id, self._clock.monotonic_ms())
        return session

    def on_disconnected(self, session: MemberSession) -> None:
        """Forget a member's closed stream. Its session timeout keeps running from its last contact."""
        sessions = self._sessions.get(session.group)
        if sessions is None or sessions.get(session.member_id) is not session:
            return
        del sessions[session.member_id]
        self.sessions_blocked_by_transactions.get(session.group, {}).pop(session, None)
        if not sessions:
            del self._sessions[session.group]

    def record_contact(self, session: MemberSession, handled_count: int | None = None) -> None:
        """Renew the member's session, and record progress if `handled_count` has grown."""
        now_ms = self._clock.monotonic_ms()
        self._deadlines.record_contact(session.group, session.member_id, now_ms)
        if handled_count is not None and handled_count > session.handled_count:
            session.handled_count = handled_count
            self._deadlines.record_progress(session.group, session.member_id, now_ms)

    def record_kafka_member_contact(self, name: GroupName, member_id: MemberId) -> None:
        """Renew a Kafka consumer's session, and also reset its no-progress timer.

        Kafka's consumers leave their group by themselves when they stall.
        """
        now_ms = self._clock.monotonic_ms()
        self._deadlines.record_contact(name, member_id, now_ms)
        self._deadlines.record_progress(name, member_id, now_ms)

    def is_connected(self, name: GroupName, member_id: MemberId | None) -> bool:
        """Return whether the member has a stream to this node."""
        return member_id is not None and member_id in self._sessions.get(name, {})

    def end(self, reason: Exception) -> None:
        """End every stream, because this node is no longer the leader."""
        for sessions in self._sessions.values():
            for session in sessions.values():
                session.end(reason)
        self._sessions.clear()
        self.classic_waiters.wake_all()
        self.commits.fail_queued_commits()

    # Queries for operators.

    def inactivity_of(self, name: GroupName, member_id: MemberId) -> MemberInactivity | None:
        """Return the milliseconds since the member's last contact and since its last progress."""
        return self._deadlines.inactivity_of(name, member_id, self._clock.monotonic_ms())

    def records_in_progress(
        self, name: GroupName, member_id: MemberId
    ) -> dict[InProgressOffsetRange, int]:
        """Return the offset ranges that a connected member is working on, and for how many ms."""
        session = self._sessions.get(name, {}).get(member_id)
        return {} if session is None else session.records_in_progress.durations_ms()

    def findings(self, group: Group, thresholds: AlarmThresholds) -> tuple[Finding, ...]:
        """Return the group's stalled members, unowned partitions and missing topics."""
        return find_group_problems(group, self._deadlines, self._clock.monotonic_ms(), thresholds)

    def stalled_members(self, threshold_ms: float) -> list[StalledMember]:
        """Return the members that have made no progress for `threshold_ms`, with the durations."""
        return self._deadlines.stalled_members(self._clock.monotonic_ms(), threshold_ms)

    def unowned_partitions(self, threshold_ms: float) -> list[UnownedPartition]:
        """Return the partitions that have had no owner for `threshold_ms`, with the durations."""
        return self._deadlines.unowned_partitions(self._clock.monotonic_ms(), threshold_ms)

    # Timers.

    async def watch_deadlines(self) -> None:
        """Expire members whose timers run out, until cancelled."""
        while True:
            expiry_commands = self._deadlines.take_due_expiries(
                self._clock.monotonic_ms(), self._clock.wall_ms()
            )
            await gather_bounded(
                [partial(self._expire_member, command) for command in expiry_commands],
                CONCURRENT_COMMANDS_MAX,
            )
            next_deadline_ms = self._deadlines.next_deadline_ms()
            self._earlier_deadline_event.clear()
            self._next_deadline_check_ms = (
                float("inf") if next_deadline_ms is None else next_deadline_ms
            )
            try:
                now_ms = self._clock.monotonic_ms()
                # A timer that fires a little early must not make this spin.
                wait_s = (
                    None
                    if next_deadline_ms is None
                    else max(next_deadline_ms - now_ms, 1.0) / 1_000
                )
                async with asyncio.timeout(wait_s):
                    await self._earlier_deadline_event.wait()
            except TimeoutError:
                pass

    async def _expire_member(self, command: ExpireMember) -> None:
        try:
            response = await self._execute_command(command)
        except (GroupError, ReplicationError, StreamlogError):
            return  # The expiry is retried while the member exists and this node leads.
        if isinstance(response, MemberExpiryResult) and response.expired:
            _log.info(
                "group_member_expired",
                extra={
                    "group": command.group,
                    "member_id": command.member_id,
                    "cause": command.cause.value,
                },
            )

    # Topics.

    def schedule_topic_refresh(self, name: GroupName) -> None:
        """Schedule matching this group's subscriptions against the cluster's current topics."""
        self._groups_to_refresh[name] = None
        self._topic_refresh_due.set()

    def on_topics_changed(self) -> None:
        """Schedule an update of the groups whose subscribed topics were created, deleted or grown."""
        self._topic_refresh_due.set()

    async def watch_topics(self) -> None:
        """Keep the groups' subscriptions matched to the cluster's topics, until cancelled.

        All groups are checked at first, and after that only the groups whose topics change.
        """
        previous_catalog: TopicCatalog | None = None
        while True:
            self._topic_refresh_due.clear()
            catalog = self._topic_catalog_cache.current()
            group_names = self._groups_to_refresh
            self._groups_to_refresh = {}
            if previous_catalog is None or not have_same_topics(catalog, previous_catalog):
                affected_groups = groups_to_refresh(
                    self._get_coordinator_state(), catalog, previous_catalog
                )
                group_names.update(dict.fromkeys(affected_groups))
            previous_catalog = catalog
            await gather_bounded(
                [partial(self._refresh_group_topics, name) for name in group_names],
                CONCURRENT_COMMANDS_MAX,
            )
            try:
                async with asyncio.timeout(
                    REFRESH_RETRY_MS / 1_000 if self._groups_to_refresh else None
                ):
                    await self._topic_refresh_due.wait()
            except TimeoutError:
                pass

    async def _refresh_group_topics(self, name: GroupName) -> None:
        command = TopicsChanged(name, self._topic_catalog_cache.current(), self._clock.wall_ms())
        try:
            await self._execute_command(command)
        except GroupError as error:
            if error.reason is GroupReason.STALE_CATALOG:
                self._groups_to_refresh[name] = None
            elif error.reason is not GroupReason.UNKNOWN_GROUP:
                _log.warning("group_topics_refused", extra={"group": name, "reason": str(error)})
        except (ReplicationError, StreamlogError):
            self._groups_to_refresh[name] = None


def member_removed_error(name: GroupName, member_id: MemberId) -> GroupError:
    """Return the error that ends the stream of a removed member."""
    return GroupError(
        GroupReason.UNKNOWN_MEMBER,
        f"{member_id} is not a member of group {name}: it left, expired or was replaced",
    )
