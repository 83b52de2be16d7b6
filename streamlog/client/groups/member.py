"""Tracks the partitions and the session of a consumer group member, without I/O or a clock.

The coordinator always sends a member its whole assignment, and the member compares it with what it
owns. That gives three sets: new partitions, revoked ones (which it gives up within the rebalance
timeout), and lost ones (which it drops at once, without a commit).

Invariants:
- An `OwnedPartition` has one grant epoch, the epoch in which the coordinator assigned it. The same
  partition under another grant epoch is another `OwnedPartition`.
- `OwnedPartition.epoch` is a member epoch in which the member certainly owned the partition.
  Offsets are committed under it, and never under an epoch that the member got after losing the
  partition.
- `SessionLease.until_s` is the sending time of the newest confirmed join or heartbeat, plus the
  session timeout.

A revocation is never undone, even if a later assignment no longer lists it. The coordinator does
not undo revocations, and giving a partition up and then owning it again is always safe.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Final, Literal, NamedTuple

from streamlog.client.groups.options import REBALANCE_TIMEOUT_MS, SESSION_TIMEOUT_MS
from streamlog.client.records import TopicPartition
from streamlog.v1 import group_service_pb2 as pb

PartitionId = tuple[int, int]
"""A topic id and a partition number."""

UNANSWERED_HEARTBEATS_MAX: Final = 64
"""The most unanswered heartbeats that are remembered. Answers to older ones confirm nothing."""
HEARTBEATS_PER_SESSION: Final = 6
"""The number of heartbeats per session timeout, until the coordinator sets an interval."""
COORDINATOR_SILENCE_DIVISOR: Final = 3
"""The member looks for a new coordinator after 1/`COORDINATOR_SILENCE_DIVISOR` of the session without an answer."""
JOIN_TIMEOUT_MS: Final = 10_000.0
"""How long to wait for a coordinator's answer to a join."""
REVOCATION_MARGIN_DIVISOR: Final = 10
REVOCATION_MARGIN_MS_MIN: Final = 100.0
REVOCATION_MARGIN_MS_MAX: Final = 5_000.0
"""The most by which a member gives up a revoked partition early, per safety margin.

The margin before the rebalance timeout allows for the time that it takes to reach the coordinator.
"""


@dataclass(slots=True, eq=False)
class OwnedPartition:
    """A partition that the coordinator has assigned to this member, with its epochs and revocation state.

    If the partition is lost and assigned again, it gets a new object.
    """

    partition: PartitionId
    topic_partition: TopicPartition
    grant_epoch: int
    epoch: int
    committed: int | None
    """The committed offset that came with the grant, or None if there is none."""
    from_start: bool = False
    """Whether to read the partition from its start, because it is newer than the consumer group.

    It is set only if the group has no committed offset for the partition.
    """
    is_revoking: bool = False
    revoked_at_ms: float = 0.0
    is_announced: bool = False
    """Whether the application has been notified of the partition."""


@dataclass(slots=True)
class SessionLease:
    """The time until which a group member's session is confirmed, so that it may return records.

    The time is in seconds on the event loop's clock. It is a separate object because it is checked for
    every record.
    """

    until_s: float = 0.0


@dataclass(frozen=True, slots=True)
class AssignmentChange:
    """The partitions that a member loses, must give up, or gains with a new assignment."""

    lost: tuple[OwnedPartition, ...] = ()
    revoking: tuple[OwnedPartition, ...] = ()
    """The owned partitions that this assignment newly revokes."""
    assigned: tuple[OwnedPartition, ...] = ()
    given_up: tuple[PartitionId, ...] = ()
    """The partitions that the coordinator still lists as revoked, but the member has already given up.

    The member must acknowledge their revocation again.
    """


class HeartbeatFields(NamedTuple):
    """The values that a heartbeat reports about its member."""

    sequence: int
    member_epoch: int
    assigned_count: int
    """The number of partitions in the last assignment that the member received."""


@dataclass(slots=True)
class LocalMemberState:
    """A consumer's own record of its group membership: member id, epoch, partitions and session.

    The same object is used across reconnections and new member ids.

    Args:
        new_member_id: A function that returns a unique member id.
        session_timeout_ms: The requested session timeout, or 0 for the protocol's default.
        rebalance_timeout_ms: The requested rebalance timeout, or 0 for the protocol's default.
    """

    new_member_id: Callable[[], str]
    session_timeout_ms: int = 0
    rebalance_timeout_ms: int = 0
    member_id: str = field(init=False)
    epoch: int = field(init=False, default=0)
    heartbeat_interval_ms: int = field(init=False)
    owned_by_id: dict[PartitionId, OwnedPartition] = field(init=False, default_factory=dict)
    owned_by_name: dict[TopicPartition, OwnedPartition] = field(init=False, default_factory=dict)
    lease: SessionLease = field(init=False, default_factory=SessionLease)
    is_joined: bool = field(init=False, default=False)
    """Whether the coordinator has answered the join request on the current Membership stream."""
    unacknowledged_releases: dict[PartitionId, None] = field(init=False, default_factory=dict)
    """The partitions that were given up but not yet acknowledged to the coordinator."""
    _assigned_count: int = field(init=False, default=0)
    _join_sent_ms: float = field(init=False, default=0.0)
    _confirmed_ms: float = field(init=False, default=float("-inf"))
    _sequence: int = field(init=False, default=0)
    _unanswered_heartbeats: dict[int, float] = field(init=False, default_factory=dict)
    """The sending time of each unanswered heartbeat, by sequence number."""

    def __post_init__(self) -> None:
        self.member_id = self.new_member_id()
        self.session_timeout_ms = self.session_timeout_ms or SESSION_TIMEOUT_MS
        self.rebalance_timeout_ms = self.rebalance_timeout_ms or REBALANCE_TIMEOUT_MS
        self.heartbeat_interval_ms = self.session_timeout_ms // HEARTBEATS_PER_SESSION

    # Heartbeats.

    def on_join_sent(self, now_ms: float) -> None:
        """Note that a join is being sent on a new stream."""
        self.is_joined = False
        self._join_sent_ms = now_ms
        self._unanswered_heartbeats.clear()
        self.unacknowledged_releases.clear()

    def next_heartbeat(self, now_ms: float) -> HeartbeatFields:
        """Note a new heartbeat, and return its sequence, epoch and count of assigned partitions."""
        self._sequence += 1
        if len(self._unanswered_heartbeats) >= UNANSWERED_HEARTBEATS_MAX:
            del self._unanswered_heartbeats[next(iter(self._unanswered_heartbeats))]
        self._unanswered_heartbeats[self._sequence] = now_ms
        return HeartbeatFields(self._sequence, self.epoch, self._assigned_count)

    def on_heartbeat_answered(self, sequence: int) -> None:
        """Extend the session lease from the time at which this heartbeat was sent.

        Earlier heartbeats that are still unanswered are forgotten.
        """
        sent_ms = self._unanswered_heartbeats.get(sequence)
        if sent_ms is None:
            return
        for settled_sequence in [
            pending_sequence
            for pending_sequence in self._unanswered_heartbeats
            if pending_sequence <= sequence
        ]:
            del self._unanswered_heartbeats[settled_sequence]
        self._renew_lease(sent_ms)

    def is_fenced(self, now_ms: float) -> bool:
        """Return whether the session may have expired, so that other members may own the partitions."""
        return now_ms / 1_000 >= self.lease.until_s

    def is_coordinator_silent(self, now_ms: float) -> bool:
        """Return whether the coordinator has been silent on this stream for too long."""
        if not self.is_joined:
            return now_ms - self._join_sent_ms > JOIN_TIMEOUT_MS
        last_contact_ms = max(self._confirmed_ms, self._join_sent_ms)
        return now_ms - last_contact_ms > self.session_timeout_ms / COORDINATOR_SILENCE_DIVISOR

    def _renew_lease(self, sent_ms: float) -> None:
        self._confirmed_ms = max(self._confirmed_ms, sent_ms)
        self.lease.until_s = (self._confirmed_ms + self.session_timeout_ms) / 1_000

    # Partitions.

    def apply_assignment(self, message: pb.MemberAssignment, now_ms: float) -> AssignmentChange:
        """Apply a whole assignment from the coordinator, and return what has changed."""
        if message.session_timeout_ms:
            self.session_timeout_ms = message.session_timeout_ms
        if message.heartbeat_interval_ms:
            self.heartbeat_interval_ms = message.heartbeat_interval_ms
        if not self.is_joined:
            self.is_joined = True
            self._renew_lease(self._join_sent_ms)
        self.epoch = message.member_epoch
        self._assigned_count = len(message.assigned)
        previous_partitions = self.owned_by_id
        self.owned_by_id = {}
        assigned_partitions: list[OwnedPartition] = []
        for grant in message.assigned:
            if not grant.topic:
                continue  # The topic is being deleted, so it has no name any more.
            partition_id = (grant.topic_id, grant.partition)
            owned_partition = previous_partitions.get(partition_id)
            if (
                owned_partition is None
                or owned_partition.is_revoking
                or owned_partition.grant_epoch != grant.grant_epoch
            ):
                owned_partition = _to_owned_partition(grant, self.epoch)
                assigned_partitions.append(owned_partition)
            owned_partition.epoch = self.epoch
            self.owned_by_id[partition_id] = owned_partition
        revoking_partitions: list[OwnedPartition] = []
        given_up_ids: list[PartitionId] = []
        for partition in message.revoking:
            partition_id = (partition.topic_id, partition.partition)
            owned_partition = previous_partitions.get(partition_id)
            if owned_partition is None:
                given_up_ids.append(partition_id)
                continue
            self.owned_by_id[partition_id] = owned_partition
            if not owned_partition.is_revoking:
                owned_partition.is_revoking = True
                owned_partition.revoked_at_ms = now_ms
                revoking_partitions.append(owned_partition)
        self.owned_by_name = {
            owned_partition.topic_partition: owned_partition
            for owned_partition in self.owned_by_id.values()
        }
        lost_partitions = [
            owned_partition
            for partition_id, owned_partition in previous_partitions.items()
            if self.owned_by_id.get(partition_id) is not owned_partition
        ]
        return AssignmentChange(
            tuple(lost_partitions),
            tuple(revoking_partitions),
            tuple(assigned_partitions),
            tuple(given_up_ids),
        )

    def has(self, hold: OwnedPartition) -> bool:
        """Return whether `hold` is still the member's current assignment of its partition.

        It is not if the partition was given up or lost since, even if it was assigned again.
        """
        return self.owned_by_id.get(hold.partition) is hold

    def give_up(self, holds: Iterable[OwnedPartition]) -> list[PartitionId]:
        """Stop owning these partitions, and return their ids to acknowledge to the coordinator."""
        released_ids: list[PartitionId] = []
        for owned_partition in holds:
            if self.has(owned_partition):
                del (
                    self.owned_by_id[owned_partition.partition],
                    self.owned_by_name[owned_partition.topic_partition],
                )
                released_ids.append(owned_partition.partition)
        return released_ids

    def reset_membership(self) -> AssignmentChange:
        """Lose all partitions, and take a new member id for the next join."""
        lost_partitions = tuple(self.owned_by_id.values())
        self.owned_by_id = {}
        self.owned_by_name.clear()
        self.member_id = self.new_member_id()
        self.epoch = 0
        self.is_joined = False
        self._assigned_count, self._confirmed_ms = 0, float("-inf")
        self._unanswered_heartbeats.clear()
        self.lease.until_s = 0.0
        return AssignmentChange(lost_partitions)

    def revocation_deadline_ms(self, hold: OwnedPartition, margins: float) -> float:
        """Return the time by which a revoked partition must be given up, moved earlier for safety.

        The deadline is the end of the rebalance timeout, minus `margins` times a safety margin. The
        margin is a tenth of that timeout, but from 100 ms to 5 s.
        """
        timeout_ms = self.rebalance_timeout_ms
        margin_ms = min(
            max(timeout_ms / REVOCATION_MARGIN_DIVISOR, REVOCATION_MARGIN_MS_MIN),
            REVOCATION_MARGIN_MS_MAX,
        )
        return hold.revoked_at_ms + timeout_ms - margins * margin_ms

    def phase(self, now_ms: float) -> Literal["joining", "stable", "revoking", "fenced"]:
        """Return the member's state at `now_ms`: "joining", "stable", "revoking" or "fenced".

        "fenced" means that its session may have expired. `MembershipView` reports this value.
        """
        if not self.epoch:
            return "joining"
        if self.is_fenced(now_ms):
            return "fenced"
        if any(owned_partition.is_revoking for owned_partition in self.owned_by_id.values()):
            return "revoking"
        return "stable"


def _to_owned_partition(grant: pb.AssignedPartition, epoch: int) -> OwnedPartition:
    return OwnedPartition(
        (grant.topic_id, grant.partition),
        TopicPartition(grant.topic, grant.partition),
        grant.grant_epoch,
        epoch,
        grant.committed.offset if grant.HasField("committed") else None,
        grant.from_start,
    )
