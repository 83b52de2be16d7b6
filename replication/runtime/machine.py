"""The interface of a replicated state machine: two pure functions and a snapshot format.

`runtime.py` runs such a machine on a Raft group. The cluster metadata and the coordinators are
state machines of this kind. The design follows Kafka's CoordinatorRuntime.

Invariants:

- `decide` and `replay` are pure. They use no clock, randomness or I/O, so the command must carry
  everything that they need.
- `replay` is total: a committed record never fails to replay.
- A replica's state is the fold of `replay` over the committed records.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from replication.types import Position

State = TypeVar("State")
Command = TypeVar("Command", contravariant=True)
Record = TypeVar("Record")


@dataclass(frozen=True, slots=True)
class CommandDecision(Generic[Record]):
    """The records that a command appends, and the response to return once they commit."""

    records: tuple[Record, ...]
    response: object


class StateMachine(Protocol[State, Command, Record]):
    """A deterministic state machine over an immutable or copy-on-write state."""

    def initial(self) -> State:
        """Return the state of an empty log."""
        ...

    def decide(self, state: State, command: Command) -> CommandDecision[Record]:
        """Return the records and the response that the command produces in this state.

        Raise a domain error to refuse the command, in which case nothing is appended. If there are
        no records, the response is sent once the state that the decision saw is committed.
        """
        ...

    def replay(self, state: State, record: Record, offset: Position) -> State:
        """Return the state after the record that was appended at `offset`."""
        ...

    def replay_all(self, state: State, records: Sequence[tuple[Position, Record]]) -> State:
        """Return the state after all the records, in order. Override this for speed."""
        for offset, record in records:
            state = self.replay(state, record, offset)
        return state

    def encode(self, record: Record) -> bytes:
        """Serialize a record for the log."""
        ...

    def decode(self, data: bytes) -> Record:
        """Parse a record from the log. An unknown, newer record must raise a clear error.

        That error stops the replica.
        """
        ...

    def snapshot(self, state: State) -> bytes:
        """Serialize the whole state deterministically."""
        ...

    def restore(self, data: bytes) -> State:
        """Rebuild the state from a snapshot."""
        ...
