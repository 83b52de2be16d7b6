"""Adapts the rules of `consumer_groups` to the state machine interface of `replication.runtime`.

Neither package imports the other, so each has its own `CommandDecision` type.
"""

from __future__ import annotations

from collections.abc import Sequence

from consumer_groups.commands import Command
from consumer_groups.coordinator.machine import CoordinatorMachine
from consumer_groups.coordinator.replay import replay_all
from consumer_groups.coordinator.state import CoordinatorState
from consumer_groups.records import Record
from replication.runtime.machine import CommandDecision
from replication.types import Position


class GroupMachine:
    """Implements `replication.runtime.machine.StateMachine` with a `CoordinatorMachine`."""

    def __init__(self) -> None:
        self._machine = CoordinatorMachine()

    def initial(self) -> CoordinatorState:
        return self._machine.initial()

    def decide(self, state: CoordinatorState, command: Command) -> CommandDecision[Record]:
        """Return the command's records and response. Raises GroupError."""
        decision = self._machine.decide(state, command)
        return CommandDecision(decision.records, decision.response)

    def replay(self, state: CoordinatorState, record: Record, offset: Position) -> CoordinatorState:
        return self._machine.replay(state, record, offset)

    def replay_all(
        self, state: CoordinatorState, records: Sequence[tuple[Position, Record]]
    ) -> CoordinatorState:
        return replay_all(state, [record for _, record in records])

    def encode(self, record: Record) -> bytes:
        return self._machine.encode(record)

    def decode(self, record_bytes: bytes) -> Record:
        """Decode a record of the log. Raises UnreadableGroupState."""
        return self._machine.decode(record_bytes)

    def snapshot(self, state: CoordinatorState) -> bytes:
        return self._machine.snapshot(state)

    def restore(self, data: bytes) -> CoordinatorState:
        """Decode a snapshot. Raises UnreadableGroupState."""
        return self._machine.restore(data)
