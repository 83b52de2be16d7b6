"""This module decides from the members' own reports when all partitions are read again.

A member reports which partitions it gains and loses, and which records it gets. After a change, every
partition that was assigned must deliver a record that was produced after the change, even if it went
back to its previous owner. All processes share the clock CLOCK_MONOTONIC.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field


@dataclass(slots=True)
class Change:
    """This class holds the progress of the change that is being measured."""

    at_s: float
    joined: str | None
    """This member arrived, and must be given its share."""
    part: int
    """Its share is at least this many partitions."""
    moved: int = 0
    """This many partitions were assigned since the change."""
    read_again_s: float = 0.0
    """This is the latest time at which one of them delivered its first record."""
    stayed_worst_s: float = 0.0
    """This is the highest latency of a record in the partitions that were not touched."""


@dataclass(slots=True)
class Reading:
    """This class tracks each partition's owner, and which partitions have not been read since."""

    partitions: int
    owner: dict[int, str] = field(default_factory=dict)
    awaited: dict[int, str] = field(default_factory=dict)
    """Each of these partitions was assigned to a member that has not yet had a new record of it."""
    touched: set[int] = field(default_factory=set)
    """These partitions were assigned or revoked since the change."""
    change: Change | None = None

    def begin(self, at_s: float, *, joined: str | None = None, part: int = 0) -> Change:
        """Begin to measure a change that happens at `at_s`."""
        self.change = Change(at_s, joined, part)
        self.awaited.clear()
        self.touched.clear()
        return self.change

    def gone(self, member: str) -> None:
        """Note that a member has stopped reading, and cannot report that itself."""
        self.revoked(member, [p for p, owner in self.owner.items() if owner == member])

    def assigned(self, member: str, partitions: list[int]) -> list[int]:
        """Note that a member gained partitions, and return those that need a record now."""
        for partition in partitions:
            self.owner[partition] = member
        if self.change is None:
            return []
        self.change.moved += len(partitions)
        self.touched.update(partitions)
        self.awaited.update(dict.fromkeys(partitions, member))
        return partitions

    def revoked(self, member: str, partitions: list[int]) -> None:
        """Note that a member lost partitions. Their next owner may have reported first."""
        for partition in partitions:
            if self.owner.get(partition) == member:
                del self.owner[partition]
                self.awaited.pop(partition, None)
                self.touched.add(partition)

    def read(self, member: str, partition: int, produced_s: float, at_s: float) -> None:
        """Note that a member got a record."""
        change = self.change
        if change is None or produced_s < change.at_s:
            return
        if self.awaited.get(partition) == member:
            del self.awaited[partition]
            change.read_again_s = max(change.read_again_s, at_s)
        elif partition not in self.touched:
            change.stayed_worst_s = max(change.stayed_worst_s, at_s - produced_s)

    @property
    def all_read(self) -> bool:
        """Return whether every partition has an owner, and every assigned one has delivered."""
        if len(self.owner) < self.partitions or self.awaited:
            return False
        change = self.change
        if change is None or change.joined is None:
            return True
        mine = sum(1 for owner in self.owner.values() if owner == change.joined)
        return mine >= change.part

    def is_balanced(self, members: int) -> bool:
        """Return whether this many members each own their share of the partitions."""
        owned = Counter(self.owner.values())
        return len(owned) == members and min(owned.values()) >= self.partitions // members

    def missing(self) -> str:
        """Describe what is missing, for an error message."""
        nobody = sorted(set(range(self.partitions)) - set(self.owner))
        return (
            f"{len(nobody)} partitions without an owner ({nobody[:5]} ...),"
            f" {len(self.awaited)} not read since ({sorted(self.awaited)[:5]} ...)"
        )
