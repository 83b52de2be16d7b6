"""This module checks that each consumer group coordinator's state equals a replay of its log.

The check replays each committed log once, from its first entry. The replicas also get their states
from snapshots, copies and restarts, and each must equal that replay.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from consumer_groups.coordinator.machine import CoordinatorMachine
from consumer_groups.coordinator.state import CoordinatorState
from jepsen_like.sim.checks.group_rest import coordinators
from jepsen_like.sim.cluster import SimCluster
from replication.group import ReplicatedGroup
from replication.types import GroupId, Position
from streamlog.model.internal_topics import CONSUMER_OFFSETS_TOPIC
from streamlog.storage.entry_codec import BatchEntryCodec


@dataclass(slots=True)
class _Fold:
    end: Position = Position(0)
    state: CoordinatorState = field(default_factory=CoordinatorState)
    waiting: list[tuple[Position, Position, bytes]] = field(default_factory=list)
    """The base offset, end offset and bytes of each entry that is not replayed yet."""


class CoordinatorReplay:
    """The replay collects committed entries, and computes the state that coordinators must have.

    It receives every entry once and in order, through `invariants.OnCommitted`.
    """

    def __init__(self) -> None:
        self.records = 0
        self._machine, self._codec = CoordinatorMachine(), BatchEntryCodec()
        self._folds: dict[GroupId, _Fold] = {}

    def committed(
        self, group: ReplicatedGroup, base: Position, end: Position, frame: bytes
    ) -> None:
        """Keep a partition's entry, which is replayed if the partition proves to have a
        coordinator.
        """
        if group.creation.kind == "partition":
            fold = self._folds.setdefault(group.creation.group_id, _Fold())
            fold.waiting.append((base, end, frame))

    def differing(self, cluster: SimCluster) -> str | None:
        """Describe a coordinator whose state differs from the replay of its log, or return None."""
        for node_id, coordinator in coordinators(cluster):
            group = coordinator.group
            fold = self._folds.get(group.creation.group_id)
            if fold is None:
                continue
            self._replay(fold)
            if fold.end != group.commit_end:
                continue  # A committed entry was corrupted before it could be read.
            mine, theirs = self._machine.snapshot(fold.state), coordinator.state
            if self._machine.snapshot(theirs) != mine:
                return (
                    f"partition {group.creation.partition} of {CONSUMER_OFFSETS_TOPIC} at {fold.end} on"
                    f" node {node_id} has the state\n{theirs}\nand its log replays to\n{fold.state}"
                )
        return None

    def _replay(self, fold: _Fold) -> None:
        waiting, fold.waiting = fold.waiting, []
        for base, end, frame in waiting:
            if base != fold.end:
                return
            for offset, value in self._codec.values(frame):
                record = self._machine.decode(value)
                fold.state = self._machine.replay(fold.state, record, offset)
                self.records += 1
            fold.end = end
