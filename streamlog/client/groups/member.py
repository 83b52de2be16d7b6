"""The partitions and the session of a consumer group member. It does no I/O and reads no clock.

The coordinator always sends a member its whole assignment, and the member compares it with what it
holds. That gives three sets: new partitions, revoked ones (which it gives up within the rebalance
timeout), and lost ones (which it drops at once, without a commit).

Invariants:
- A hold has one grant epoch. The same partition under another grant epoch is another hold.
- `Hold.epoch` is a member epoch in which the member certainly owned the partition. Offsets are
  committed under it, and never under an epoch that the member got after losing the partition.
- `Lease.until_s` is the sending time of the newest confirmed join or heartbeat, plus the session
  timeout.

A revocation is never undone, even if a later assignment no longer lists it. The coordinator does
not undo revocations, and ending a hold and starting a new one is always safe.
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

HEARTBEATS_OPEN_MAX: Final = 64
"""The most unanswered heartbeats that are remembered. Answers to older ones confirm nothing."""
HEARTBEATS_PER_SESSION: Final = 6
"""The number of heartbeats per session timeout, until the coordinator sets an interval."""
SILENCE_PARTS: Final = 3
"""The member looks for a new coordinator after 1/`SILENCE_PARTS` of the session without an answer."""
JOIN_TIMEOUT_MS: Final = 10_000.0
"""How long to wait for a coordinator's answer to a join."""
MARGIN_PARTS: Final = 10
MARGIN_MS_MIN: Final = 100.0
MARGIN_MS_MAX: Final = 5_000.0
"""The largest safety margin before the rebalance timeout. Reaching the coordinator takes time."""


@dataclass(slots=True, eq=False)
class Hold:
    """The member's ownership of one partition, under one grant."""

    partition: PartitionId
    pair: TopicPartition
    grant_epoch: int
    epoch: int
    committed: int | None
    """The committed offset that came with the grant, or None if there is none."""
    from_start: bool = False
    """Whether nothing was committed and the partition is younger than the consumer group."""
    revoking: bool = False
    revoked_at_ms: float = 0.0
    announced: bool = False
    """Whether the application has been notified of the partition."""


@dataclass(slots=True)
class Lease:
    """The time until which records may be returned, in seconds on the event loop's clock.

    It is a separate object because it is checked for every record.
    """

    until_s: float = 0.0


@dataclass(frozen=True, slots=True)
class Change:
    """The difference between a new assignment and what the member held."""

    lost: tuple[Hold, ...] = ()
    revoking: tuple[Hold, ...] = ()
    """The owned partitions that this assignment newly revokes."""
    assigned: tuple[Hold, ...] = ()
    given_up: tuple[PartitionId, ...] = ()
    """Revoked partitions that the member no longer holds. It must acknowledge them again."""


class HeartbeatFields(NamedTuple):
    """The values that a heartbeat reports about its member."""

    sequence: int
    member_epoch: int
    assigned_count: int
    """The number of partitions in the last assignment that the member received."""


@dataclass(slots=True)
class Member:
    """The state of one member, across all its streams and member ids.

    Args:
        draw_id: A function that returns a unique member id.
        session_timeout_ms: The requested session timeout, or 0 for the protocol's default.
        rebalance_timeout_ms: The requested rebalance timeout, or 0 for the protocol's default.
    """

    draw_id: Callable[[], str]
    session_timeout_ms: int = 0
    rebalance_timeout_ms: int = 0
    member_id: str = field(init=False)
    epoch: int = field(init=False, default=0)
    heartbeat_interval_ms: int = field(init=False)
    holds: dict[PartitionId, Hold] = field(init=False, default_factory=dict)
    by_pair: dict[TopicPartition, Hold] = field(init=False, default_factory=dict)
    lease: Lease = field(init=False, default_factory=Lease)
    joined: bool = field(init=False, default=False)
    """Whether the join on the current stream has been answered."""
    released: dict[PartitionId, None] = field(init=False, default_factory=dict)
    """The partitions that were given up but not yet acknowledged to the coordinator."""
    _assigned_count: int = field(init=False, default=0)
    _join_sent_ms: float = field(init=False, default=0.0)
    _confirmed_ms: float = field(init=False, default=float("-inf"))
    _sequence: int = field(init=False, default=0)
    _open: dict[int, float] = field(init=False, default_factory=dict)
    """The sending time of each unanswered heartbeat, by sequence number."""

    def __post_init__(self) -> None:
        self.member_id = self.draw_id()
        self.session_timeout_ms = self.session_timeout_ms or SESSION_TIMEOUT_MS
        self.rebalance_timeout_ms = self.rebalance_timeout_ms or REBALANCE_TIMEOUT_MS
        self.heartbeat_interval_ms = self.session_timeout_ms // HEARTBEATS_PER_SESSION

    # Heartbeats.

    def joining(self, now_ms: float) -> None:
        """Note that a join is being sent on a new stream."""
        self.joined = False
        self._join_sent_ms = now_ms
        self._open.clear()
        self.released.clear()

    def beat(self, now_ms: float) -> HeartbeatFields:
        """Note a new heartbeat, and return its sequence, epoch and count of assigned partitions."""
        self._sequence += 1
        if len(self._open) >= HEARTBEATS_OPEN_MAX:
            del self._open[next(iter(self._open))]
        self._open[self._sequence] = now_ms
        return HeartbeatFields(self._sequence, self.epoch, self._assigned_count)

    def confirmed(self, sequence: int) -> None:
        """Renew the lease for an answered heartbeat, which also confirms all earlier ones."""
        sent_ms = self._open.get(sequence)
        if sent_ms is None:
            return
        for earlier in [number for number in self._open if number <= sequence]:
            del self._open[earlier]
        self._confirm(sent_ms)

    def is_fenced(self, now_ms: float) -> bool:
        """Return whether the lease has ended, so that others may own the member's partitions."""
        return now_ms / 1_000 >= self.lease.until_s

    def is_silent(self, now_ms: float) -> bool:
        """Return whether the coordinator has been silent on this stream for too long."""
        if not self.joined:
            return now_ms - self._join_sent_ms > JOIN_TIMEOUT_MS
        last_contact_ms = max(self._confirmed_ms, self._join_sent_ms)
        return now_ms - last_contact_ms > self.session_timeout_ms / SILENCE_PARTS

    def _confirm(self, sent_ms: float) -> None:
        self._confirmed_ms = max(self._confirmed_ms, sent_ms)
        self.lease.until_s = (self._confirmed_ms + self.session_timeout_ms) / 1_000

    # Partitions.

    def apply_assignment(self, message: pb.MemberAssignment, now_ms: float) -> Change:
        """Apply a whole assignment from the coordinator, and return what has changed."""
        if message.session_timeout_ms:
            self.session_timeout_ms = message.session_timeout_ms
        if message.heartbeat_interval_ms:
            self.heartbeat_interval_ms = message.heartbeat_interval_ms
        if not self.joined:
            self.joined = True
            self._confirm(self._join_sent_ms)
        self.epoch, self._assigned_count = message.member_epoch, len(message.assigned)
        before, self.holds = self.holds, {}
        assigned: list[Hold] = []
        for grant in message.assigned:
            if not grant.topic:
                continue  # The topic is being deleted, so it has no name any more.
            key = (grant.topic_id, grant.partition)
            known = before.get(key)
            if known is None or known.revoking or known.grant_epoch != grant.grant_epoch:
                known = _granted(grant, self.epoch)
                assigned.append(known)
            known.epoch = self.epoch
            self.holds[key] = known
        revoking: list[Hold] = []
        given_up: list[PartitionId] = []
        for partition in message.revoking:
            key = (partition.topic_id, partition.partition)
            known = before.get(key)
            if known is None:
                given_up.append(key)
                continue
            self.holds[key] = known
            if not known.revoking:
                known.revoking, known.revoked_at_ms = True, now_ms
                revoking.append(known)
        self.by_pair = {hold.pair: hold for hold in self.holds.values()}
        lost = [hold for key, hold in before.items() if self.holds.get(key) is not hold]
        return Change(tuple(lost), tuple(revoking), tuple(assigned), tuple(given_up))

    def has(self, hold: Hold) -> bool:
        """Return whether the member still holds the partition under the same grant."""
        return self.holds.get(hold.partition) is hold

    def give_up(self, holds: Iterable[Hold]) -> list[PartitionId]:
        """Stop owning these partitions, and return their ids to acknowledge to the coordinator."""
        given: list[PartitionId] = []
        for hold in holds:
            if self.has(hold):
                del self.holds[hold.partition], self.by_pair[hold.pair]
                given.append(hold.partition)
        return given

    def forget(self) -> Change:
        """Lose all partitions, and take a new member id for the next join."""
        lost, self.holds = tuple(self.holds.values()), {}
        self.by_pair.clear()
        self.member_id, self.epoch, self.joined = self.draw_id(), 0, False
        self._assigned_count, self._confirmed_ms = 0, float("-inf")
        self._open.clear()
        self.lease.until_s = 0.0
        return Change(lost)

    def revocation_ends_ms(self, hold: Hold, margins: float) -> float:
        """Return the deadline of a revocation, less the given number of safety margins."""
        timeout_ms = self.rebalance_timeout_ms
        margin_ms = min(max(timeout_ms / MARGIN_PARTS, MARGIN_MS_MIN), MARGIN_MS_MAX)
        return hold.revoked_at_ms + timeout_ms - margins * margin_ms

    def phase(self, now_ms: float) -> Literal["joining", "stable", "revoking", "fenced"]:
        """Return the phase for `MembershipView`."""
        if not self.epoch:
            return "joining"
        if self.is_fenced(now_ms):
            return "fenced"
        if any(hold.revoking for hold in self.holds.values()):
            return "revoking"
        return "stable"


def _granted(grant: pb.AssignedPartition, epoch: int) -> Hold:
    return Hold(
        (grant.topic_id, grant.partition),
        TopicPartition(grant.topic, grant.partition),
        grant.grant_epoch,
        epoch,
        grant.committed.offset if grant.HasField("committed") else None,
        grant.from_start,
    )
