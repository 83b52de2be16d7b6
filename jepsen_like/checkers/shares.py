"""This module splits a history into one `Share` per partition of each consumer group.

Epochs order events here, in addition to the recorder's clock. A commit that was accepted under
epoch e precedes every grant above e. A grant precedes every commit under it, however late a client
learned of either. A frozen or disconnected member may receive a message long after it was decided,
so the message is ordered by its epoch.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from jepsen_like.checkers.history import Attempt, Operation

NEVER = 1 << 62
"""The index of a completion that never happened."""
NO_POSITION = -1


@dataclass(frozen=True, slots=True)
class Write(Attempt):
    """A write is a commit, reset or deletion of a consumer group's offset in a partition."""

    @property
    def position(self) -> int:
        """The committed offset after the write."""
        return NO_POSITION if self.invoked.what == "forget" else self.invoked.offset

    @property
    def end_index(self) -> int:
        """The index by which the write has certainly taken effect, or NEVER if that is unknown."""
        return self.ended.index if self.ended is not None and self.acknowledged else NEVER

    @property
    def by_member(self) -> bool:
        """Whether the write is a member's commit, which epochs fence."""
        return self.invoked.what == "commit" and self.invoked.epoch > 0

    @property
    def reset_epoch(self) -> int:
        """The consumer group's epoch after an acknowledged reset, or 0 for any other write."""
        known = self.invoked.what == "reset" and self.ended is not None and self.acknowledged
        return self.ended.epoch if known and self.ended is not None else 0

    def precedes(self, other: Write) -> bool:
        """Return whether this write took effect before the other, assuming that both did."""
        if self.end_index < other.invoked.index:
            return True
        if other.by_member and other.invoked.grant > 0:
            if self.by_member and self.invoked.epoch < other.invoked.grant:
                return True
            if 0 < self.reset_epoch <= other.invoked.grant:
                return True
        if self.by_member and other.reset_epoch > self.invoked.epoch:
            return True
        return (
            self.by_member
            and other.by_member
            and self.invoked.member == other.invoked.member
            and self.invoked.index < other.invoked.index
            and self.end_index < other.end_index < NEVER
        )


@dataclass(slots=True)
class Share:
    """A share holds the operations on one partition of one consumer group, in history order."""

    group: str
    partition: int
    told: list[Operation] = field(default_factory=list)
    """The `grant` and `own` operations."""
    writes: list[Write] = field(default_factory=list)
    reads: list[Operation] = field(default_factory=list)
    """The `committed` operations."""
    done: list[Operation] = field(default_factory=list)
    settles: list[tuple[Operation, Operation | None]] = field(default_factory=list)

    @property
    def grants(self) -> list[Operation]:
        """The first notification of each grant."""
        return [operation for operation in self.told if operation.what == "grant"]

    @property
    def acknowledged(self) -> list[Write]:
        """The members' acknowledged commits."""
        return [write for write in self.writes if write.acknowledged and write.by_member]


def shares_of(history: Sequence[Operation]) -> list[Share]:
    """Return a history's shares, sorted by consumer group and partition."""
    shares: dict[tuple[str, int], Share] = {}
    ends = {o.op: o for o in history if o.group and o.kind != "invoke"}
    for operation in history:
        if not operation.group or operation.what == "poll":
            continue
        key = operation.group, operation.partition
        share = shares.get(key)
        if share is None:
            share = shares[key] = Share(*key)
        if operation.what in {"commit", "reset", "forget"} and operation.kind == "invoke":
            share.writes.append(Write(operation, ends.get(operation.op)))
        elif operation.what == "settle" and operation.kind == "invoke":
            share.settles.append((operation, ends.get(operation.op)))
        elif operation.kind != "ok":
            continue
        elif operation.what in {"grant", "own"}:
            share.told.append(operation)
        elif operation.what == "committed":
            share.reads.append(operation)
        elif operation.what == "done":
            share.done.append(operation)
    return [shares[key] for key in sorted(shares)]
