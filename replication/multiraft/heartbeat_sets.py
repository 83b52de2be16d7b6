"""Heartbeat sets let two nodes agree on which groups one heartbeat covers.

For each peer, the sender keeps the set of (group, term) that it leads and that has a replica on the
peer. The receiver keeps its agreed copy of each peer's set. While version and hash match, a
heartbeat has a constant size and runs no code of any group. A heartbeat keeps only the groups of
the agreed set alive. A leader that died with its process, or stepped down, is therefore not covered
by its node's later heartbeats (CockroachDB issue 6107).

The sender sends the whole set until the receiver has agreed to some version of it. After that, it
sends only the changes since the last agreed version. The hash proves that both sides have the same
set. If they do not, because the receiver restarted or is of a release that does not support
changes, the receiver asks for the whole set.
"""

from __future__ import annotations

from collections.abc import Iterable

from replication.transport.messages import Heartbeat, HeartbeatAnswer, LedGroup
from replication.types import NO_TERM, GroupId, ReplicaId, Term

_MASK = (1 << 64) - 1
_REFUSED_GROUPS_PER_RESPONSE_MAX = 4_096
"""The most Raft groups for which one heartbeat response rejects the sender's claim to lead them.

Further groups are reported once the earlier ones are resolved.
"""
_UNCONFIRMED_GROUP_REMOVALS_MAX = 4_096
"""The most groups whose removal from the heartbeats is remembered until the peer confirms it.

Beyond that, the unresponsive peer is sent the whole list of groups instead of the changes.
"""


def hash_of_group_and_term(group_id: GroupId, term: Term) -> int:
    """Return a 64-bit hash of a Raft group's id and its term, using the finalizer of splitmix64.

    `hash_of_led_groups` adds these hashes up.
    """
    mixed_hash = (group_id * 0x9E3779B97F4A7C15 + term * 0xD1B54A32D192ED03) & _MASK
    mixed_hash = ((mixed_hash ^ (mixed_hash >> 30)) * 0xBF58476D1CE4E5B9) & _MASK
    mixed_hash = ((mixed_hash ^ (mixed_hash >> 27)) * 0x94D049BB133111EB) & _MASK
    return mixed_hash ^ (mixed_hash >> 31)


def hash_of_led_groups(groups: Iterable[LedGroup]) -> int:
    """Return a hash of the groups and terms that a heartbeat covers, regardless of their order."""
    return (
        sum(hash_of_group_and_term(led_group.group_id, led_group.term) for led_group in groups)
        & _MASK
    )


class SentHeartbeatSet:
    """The Raft groups that this node's heartbeats to one peer cover: those led here with a replica there.

    Invariants:
    - `_groups_hash` is the `hash_of_led_groups` of the groups.
    - `_version` increases with each change, and is 0 only until the first group is added.
    - `refused` holds only groups of the set.
    - `_changed_groups` has at most _UNCONFIRMED_GROUP_REMOVALS_MAX more groups than the set.
    """

    __slots__ = (
        "_agreed_version",
        "_changed_groups",
        "_groups",
        "_groups_hash",
        "_version",
        "refused",
    )

    def __init__(self) -> None:
        self._groups: dict[GroupId, LedGroup] = {}
        self._version = 0
        self._groups_hash = 0
        self._agreed_version = 0
        self._changed_groups: dict[GroupId, int] = {}
        """The groups that were added, changed or removed since the peer last confirmed the list of groups.

        Each maps to the version of the list in which it last changed.
        """
        self.refused: dict[GroupId, Term] = {}
        """The groups that the peer reported it does not follow, each with the peer's own term."""

    def groups(self) -> list[GroupId]:
        """Return the Raft groups that this node leads and that have a replica on the peer, oldest first."""
        return list(self._groups)

    def term_of(self, group_id: GroupId) -> Term | None:
        """Return the term in which this node leads the group, or None if it is not in the set."""
        led_group = self._groups.get(group_id)
        return None if led_group is None else led_group.term

    def add(self, group_id: GroupId, term: Term, leader: ReplicaId) -> None:
        """Add a group that this node leads and that has a replica on the peer."""
        existing_group = self._groups.get(group_id)
        if existing_group is not None:
            if existing_group.term == term:
                return
            self._groups_hash -= hash_of_group_and_term(group_id, existing_group.term)
        self._groups[group_id] = LedGroup(group_id, term, leader)
        self._groups_hash = (self._groups_hash + hash_of_group_and_term(group_id, term)) & _MASK
        self._note_change(group_id)

    def remove(self, group_id: GroupId) -> None:
        """Remove a group that this node no longer leads, or that no longer has a replica on the
        peer.
        """
        removed_group = self._groups.pop(group_id, None)
        if removed_group is not None:
            self._groups_hash = (
                self._groups_hash - hash_of_group_and_term(group_id, removed_group.term)
            ) & _MASK
            self._note_change(group_id)

    def _note_change(self, group_id: GroupId) -> None:
        self._version += 1
        self._changed_groups[group_id] = self._version
        self.refused.pop(group_id, None)
        if len(self._changed_groups) > len(self._groups) + _UNCONFIRMED_GROUP_REMOVALS_MAX:
            self._agreed_version = 0
            self._changed_groups = {}

    def build_heartbeat(self, boot_id: int) -> Heartbeat:
        """Build the next heartbeat for the peer."""
        if self._version and not self._agreed_version:
            return Heartbeat(
                boot_id, self._version, self._groups_hash, tuple(self._groups.values())
            )
        changes = tuple(
            self._groups.get(group_id) or LedGroup(group_id, NO_TERM)
            for group_id in self._changed_groups
        )
        return Heartbeat(boot_id, self._version, self._groups_hash, None, changes=changes)

    def on_response(self, response: HeartbeatAnswer) -> list[GroupId]:
        """Process the peer's heartbeat response, which confirms a version of the list of groups led here.

        Record the groups in which the peer's replica does not accept this node as the leader. Return the
        groups for which that has changed since the previous response.
        """
        self._agreed_version = agreed_version = response.agreed_set_version
        self._changed_groups = {
            group_id: version
            for group_id, version in self._changed_groups.items()
            if version > agreed_version
        }
        if agreed_version != self._version:
            return []
        if not response.refused and not self.refused:
            return []
        refusal_terms = {
            refusal.group_id: refusal.term
            for refusal in response.refused
            if refusal.group_id in self._groups
        }
        changed_group_ids = [
            group_id
            for group_id in refusal_terms
            if self.refused.get(group_id) != refusal_terms[group_id]
        ]
        changed_group_ids += [
            group_id for group_id in self.refused if group_id not in refusal_terms
        ]
        self.refused = refusal_terms
        return changed_group_ids


class ReceivedHeartbeatSet:
    """The Raft groups that one peer's heartbeats claim that the peer leads.

    Invariant: each claimed group is either in `followed`, if the local replica accepts that leader, or
    in `refused`. Both are empty while `version` is 0, which means that no list of groups is known.
    """

    __slots__ = ("boot_id", "followed", "refused", "set_hash", "version")

    def __init__(self) -> None:
        self.boot_id = 0
        self.version = 0
        self.set_hash = 0
        self.followed: dict[GroupId, LedGroup] = {}
        self.refused: dict[GroupId, LedGroup] = {}

    def matches(self, heartbeat: Heartbeat) -> bool:
        """Return whether the heartbeat's boot id, version and hash show that its groups are unchanged."""
        return (
            heartbeat.boot_id == self.boot_id
            and heartbeat.set_version == self.version
            and heartbeat.set_hash == self.set_hash
        )

    def update_from_heartbeat(self, heartbeat: Heartbeat) -> list[GroupId] | None:
        """Update the list of Raft groups that the peer claims to lead, from the peer's heartbeat.

        Return the groups in which a local replica followed the peer, and which have now left the list or
        changed. A new claim stays in `refused` until the local replica accepts it. If the updated list
        would not match the heartbeat's hash, change nothing and return None. The peer must then send its
        whole list.
        """
        changes = {
            led_group.group_id: led_group for led_group in heartbeat.groups or heartbeat.changes
        }
        if heartbeat.groups is not None or not heartbeat.set_version:
            unlisted_group_ids = [
                group_id for group_id in (*self.followed, *self.refused) if group_id not in changes
            ]
            changes.update(
                (group_id, LedGroup(group_id, NO_TERM)) for group_id in unlisted_group_ids
            )
        changes = {
            group_id: led_group
            for group_id, led_group in changes.items()
            if led_group != self._find_group(group_id)
        }
        old_groups = [
            led_group for led_group in map(self._find_group, changes) if led_group is not None
        ]
        new_groups = [led_group for led_group in changes.values() if led_group.term]
        if (
            self.set_hash - hash_of_led_groups(old_groups) + hash_of_led_groups(new_groups)
        ) & _MASK != heartbeat.set_hash:
            return None
        self.boot_id = heartbeat.boot_id
        self.version = heartbeat.set_version
        self.set_hash = heartbeat.set_hash
        dropped_group_ids = [group_id for group_id in changes if self.followed.pop(group_id, None)]
        for led_group in old_groups:
            self.refused.pop(led_group.group_id, None)
        self.refused.update((led_group.group_id, led_group) for led_group in new_groups)
        return dropped_group_ids

    def _find_group(self, group_id: GroupId) -> LedGroup | None:
        return self.followed.get(group_id) or self.refused.get(group_id)

    def forget(self) -> list[GroupId]:
        """Forget which groups the peer leads, and return those in which a local replica followed it."""
        followed_group_ids = list(self.followed)
        self.version = 0
        self.set_hash = 0
        self.boot_id = 0
        self.followed = {}
        self.refused = {}
        return followed_group_ids

    def follow(self, led: LedGroup) -> None:
        """Record that the local replica now accepts the peer as the leader of this group."""
        self.refused.pop(led.group_id, None)
        self.followed[led.group_id] = led

    def mark_not_followed(self, group_id: GroupId) -> None:
        """Record that the local replica of this group no longer accepts the peer as its leader."""
        led_group = self.followed.pop(group_id, None)
        if led_group is not None:
            self.refused[group_id] = led_group

    def build_response(self, boot_id: int, refusals: Iterable[LedGroup]) -> HeartbeatAnswer:
        """Build the response to a heartbeat, which confirms the version of the peer's list of groups.

        `refusals` are the Raft groups in which the local replica does not accept the peer as its leader.
        """
        refused_groups = tuple(refusals)
        return HeartbeatAnswer(
            boot_id, self.version, refused_groups[:_REFUSED_GROUPS_PER_RESPONSE_MAX]
        )
