"""Keeps the replicated part of a queue's message sessions: their locks and their states.

The queue only stores these. `streamlog.messaging.hosts.sessions` decides who may change them.
"""

from __future__ import annotations

from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.queues.core.state import QueueState
from streamlog.queues.v1.queues_pb2 import QueueChange

STATE_BYTES_MAX: Final = 256 << 10
STATES_BYTES_MAX: Final = 4 << 20
"""The limit for all states of one queue, which every replica keeps in memory."""
ENTRY_BYTES: Final = 64
"""Each state counts as this much larger, in addition to its session's id."""


class StoredSessions:
    """The locks and states by session id, including the changes that are not committed yet."""

    def __init__(self, stored: QueueState) -> None:
        self.locks, self.states = dict(stored.session_locks), dict(stored.session_states)
        self._size_bytes = sum([_size_bytes(*each) for each in self.states.items()])
        self._changed_locks: dict[str, int] = {}
        self._changed_states: dict[str, bytes] = {}

    def set_lock(self, session: str, token: int) -> None:
        """Give a session to the holder with this token, or to nobody if it is 0."""
        self.locks[session] = self._changed_locks[session] = token
        if not token:
            del self.locks[session]

    def set_state(self, session: str, state: bytes) -> None:
        """Replace a session's state. An empty one is deleted. Raises METADATA_TOO_LARGE."""
        added = _size_bytes(session, state) - _size_bytes(session, self.states.get(session, b""))
        if len(state) > STATE_BYTES_MAX:
            why = f"the session's state has {len(state):,} bytes"
            raise StreamlogError(
                Reason.METADATA_TOO_LARGE, f"{why}, and the limit is {STATE_BYTES_MAX:,}"
            )
        if added > 0 and (total := self._size_bytes + added) > STATES_BYTES_MAX:
            why = f"the states of the queue's sessions would have {total:,} bytes"
            hint = f"the limit is {STATES_BYTES_MAX:,}; clear the states of finished sessions"
            raise StreamlogError(Reason.METADATA_TOO_LARGE, f"{why}, and {hint}")
        self._size_bytes += added
        self.states[session] = self._changed_states[session] = state
        if not state:
            del self.states[session]

    def add_changes(self, change: QueueChange) -> None:
        """Move the changes since the last call into the queue's next record."""
        if self._changed_locks or self._changed_states:
            change.session_locks.update(self._changed_locks)
            change.session_states.update(self._changed_states)
            self._changed_locks, self._changed_states = {}, {}


def _size_bytes(session: str, state: bytes) -> int:
    return ENTRY_BYTES + len(session.encode()) + len(state) if state else 0
