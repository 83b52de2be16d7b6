"""Keeps the replicated part of a queue's message sessions: their locks and their states.

The queue only stores these. `streamlog.messaging.hosts.sessions` decides who may change them.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import SharedLimit
from streamlog.queues.core.state import QueueState, QueueStates
from streamlog.queues.v1.queues_pb2 import QueueChange

STATE_BYTES_MAX: Final = 256 << 10
STATES_BYTES_MAX: Final = 4 << 20
"""The size limit for the states of all message sessions of one queue. Replicas keep them in memory."""
STATE_OVERHEAD_BYTES: Final = 64
"""The overhead that is counted for each session state, in addition to the state and the session's id."""
COORDINATOR_BYTES_MAX: Final = 32 << 20
"""The size limit for the message session states of all queues at one coordinator.

They are all stored in one snapshot.
"""


class SessionStateBudget:
    """Limits the memory that the states of Service Bus message sessions take at one coordinator.

    Each user who has declared queues there gets a share of the limit.
    """

    def __init__(self, committed: Callable[[], QueueStates]) -> None:
        self._committed_queue_states = committed
        self._memory_limit = SharedLimit(COORDINATOR_BYTES_MAX)
        self._usage_by_queue: dict[str, tuple[str, int]] = {}
        self._has_counted_all_queues = False

    def set_usage(self, queue_name: str, user: str, size_bytes: int) -> None:
        """Record the current size of a queue's session states."""
        self._memory_limit.release(*self._usage_by_queue.pop(queue_name, (user, 0)))
        if size_bytes:
            self._usage_by_queue[queue_name] = user, size_bytes
            self._memory_limit.take(user, size_bytes)

    def check_room(self, user: str, added_bytes: int) -> None:
        """Raise METADATA_TOO_LARGE unless the user's states may grow by this much."""
        queues = self._committed_queue_states()
        if not self._has_counted_all_queues:  # Some queues may not have started yet.
            self._has_counted_all_queues = True
            for head in [queue.head for queue in queues.values() if queue.session_states]:
                self.set_usage(head.name, head.session_user, head.session_bytes)
        for deleted_queue in [name for name in self._usage_by_queue if name not in queues]:
            self.set_usage(deleted_queue, "", 0)
        if not self._memory_limit.may_take(user, added_bytes):
            raise StreamlogError(
                Reason.METADATA_TOO_LARGE,
                f"the session states of all queues of this coordinator are limited to"
                f" {self._memory_limit.limit:,} bytes{self._memory_limit.describe_user_share(user)}; clear the states of"
                " finished sessions",
            )


class StoredSessions:
    """The locks and states of a queue's message sessions, including uncommitted changes."""

    def __init__(self, stored: QueueState, budget: SessionStateBudget) -> None:
        self.locks = dict(stored.session_locks)
        self.states = dict(stored.session_states)
        self._size_bytes = sum(
            [_size_bytes(*session_entry) for session_entry in self.states.items()]
        )
        self._changed_locks: dict[str, int] = {}
        self._changed_states: dict[str, bytes] = {}
        head = stored.head
        self._budget = budget
        self._queue = head.name
        self._user = head.session_user
        budget.set_usage(self._queue, self._user, self._size_bytes)

    def set_lock(self, session_id: str, lock_token: int) -> None:
        """Lock a message session for the receiver with this token, or unlock it if the token is 0."""
        self.locks[session_id] = self._changed_locks[session_id] = lock_token
        if not lock_token:
            del self.locks[session_id]

    def set_state(self, session_id: str, state: bytes, user: str) -> None:
        """Replace a session's state, or delete it if it is empty. Raises METADATA_TOO_LARGE.

        All states of the queue count toward the share of `user`.
        """
        added_bytes = _size_bytes(session_id, state) - _size_bytes(
            session_id, self.states.get(session_id, b"")
        )
        if len(state) > STATE_BYTES_MAX:
            error_message = f"the session's state has {len(state):,} bytes"
            raise StreamlogError(
                Reason.METADATA_TOO_LARGE, f"{error_message}, and the limit is {STATE_BYTES_MAX:,}"
            )
        if added_bytes > 0 and (total_bytes := self._size_bytes + added_bytes) > STATES_BYTES_MAX:
            error_message = f"the states of the queue's sessions would have {total_bytes:,} bytes"
            hint = f"the limit is {STATES_BYTES_MAX:,}; clear the states of finished sessions"
            raise StreamlogError(Reason.METADATA_TOO_LARGE, f"{error_message}, and {hint}")
        if added_bytes > 0:
            self._budget.check_room(user, added_bytes)
        self._user = user
        self._size_bytes = self._size_bytes + added_bytes
        self._budget.set_usage(self._queue, user, self._size_bytes)
        self.states[session_id] = self._changed_states[session_id] = state
        if not state:
            del self.states[session_id]

    def add_changes(self, change: QueueChange) -> None:
        """Write the locks and states that changed since the last call into the queue's next commit."""
        if self._size_bytes or change.head.session_bytes:
            change.head.session_user = self._user
            change.head.session_bytes = self._size_bytes
        if self._changed_locks or self._changed_states:
            change.session_locks.update(self._changed_locks)
            change.session_states.update(self._changed_states)
            self._changed_locks = {}
            self._changed_states = {}


def _size_bytes(session_id: str, state: bytes) -> int:
    return STATE_OVERHEAD_BYTES + len(session_id.encode()) + len(state) if state else 0
