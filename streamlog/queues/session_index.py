"""Indexes a queue's unfinished messages by their Service Bus message session.

The index has only ids. A message that waits for the receiver who has locked its session stays READY
in the queue, so it counts no delivery and its body stays in the log. A new coordinator reads the
unfinished messages again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from sortedcontainers import SortedList

from streamlog.model.messaging.envelope import group_id
from streamlog.queues.core.dispatcher import RECEIVE_BYTES_MAX, QueueDispatcher
from streamlog.queues.core.sessions import StoredSessions
from streamlog.queues.core.state import LEASED, READY
from streamlog.queues.receipts import encode_receipts
from streamlog.queues.rows import drop_messages_missing_records, enumerate_records
from streamlog.queues.topic_access import TopicAccess

NO_SESSION: Final = "$none"
"""The session of the messages that have no session id."""
STEP_MESSAGES: Final = 500


@dataclass(slots=True)
class _SessionMessages:
    """The ids of one session's open messages."""

    session: str
    open_count: int = 0
    ready: SortedList[int] = field(default_factory=SortedList)
    leased: dict[int, None] = field(default_factory=dict)


class SessionIndex:
    """Indexes a queue's unfinished messages by their Service Bus message session.

    While the index exists, the queue reads ahead as far as its setting max.open allows.
    """

    def __init__(
        self,
        queue: QueueDispatcher,
        stored: StoredSessions,
        topic_access: TopicAccess,
        wake: Callable[[], None],
    ) -> None:
        self._dispatcher = queue
        self._topic_access = topic_access
        self._wake = wake
        self.stored = stored
        self._by_session: dict[str, _SessionMessages] = {}
        self._session_of_id: dict[int, _SessionMessages] = {}
        message_ranges = sorted(queue.open_messages.messages.items())
        self._unindexed_ids = deque(
            range(id_, id_ + message_range.length) for id_, message_range in message_ranges
        )
        self.available_sessions: dict[str, None] = {}
        """The sessions that have ready messages and no lock. The first has waited longest."""
        queue.open_messages.on_phase_change = self._on_phase_change

    def close(self) -> None:
        """Stop updating the index when the queue's messages change."""
        if self._dispatcher.open_messages.on_phase_change == self._on_phase_change:
            self._dispatcher.open_messages.on_phase_change = None
        self._wake = lambda: None

    def session_ids(self) -> list[str]:
        """Return the sorted ids of the sessions that have open messages or a state."""
        return sorted({*self._by_session, *self.stored.states})

    def next_ready_ids(self, session_id: str, count: int) -> list[int]:
        """Return the ids of a session's next messages."""
        return (
            list(session_messages.ready.islice(0, count))
            if (session_messages := self._by_session.get(session_id))
            else []
        )

    def leased_receipts(self, session_id: str) -> list[bytes]:
        """Return the receipts of a session's leased messages."""
        open_messages = self._dispatcher.open_messages
        receipts = list[bytes]()
        for id_ in (
            session_messages.leased
            if (session_messages := self._by_session.get(session_id))
            else ()
        ):
            if (range_id := open_messages.row_of(id_)) is not None:
                lease_number = open_messages.delivery_of(range_id).lease
                receipts += encode_receipts(
                    self._dispatcher.head.queue_id, range(id_, id_ + 1), lease_number
                )
        return receipts

    def set_lock(self, session_id: str, lock_token: int) -> None:
        """Lock a message session for the receiver with this token, or unlock it if the token is 0."""
        self.stored.set_lock(session_id, lock_token)
        if session_messages := self._by_session.get(session_id):
            self._update_availability(session_messages)

    async def catch_up(self) -> None:
        """Index the messages that the queue has read since the last call. Raises StreamlogError."""
        for _ in range(len(self._unindexed_ids)):
            while ids := self._unindexed_ids[0]:
                self._unindexed_ids[0] = ids[await self._index_next_messages(ids) :]
            self._unindexed_ids.popleft()

    async def _index_next_messages(self, ids: range) -> int:
        """Read and index as many of the first of these messages as fit one step. Return how many."""
        open_messages = self._dispatcher.open_messages
        if (range_id := open_messages.row_of(ids.start)) is None:
            return 1
        message_range = open_messages.messages[range_id]
        skipped_count = ids.start - range_id
        fitting_count = max(1, RECEIVE_BYTES_MAX // max(1, message_range.size_bytes))
        count = min(len(ids), message_range.length - skipped_count, fitting_count, STEP_MESSAGES)
        (record_runs,) = await self._topic_access.read_records(
            [message_range.subrange(skipped_count, count)]
        )
        group_ids_by_message_id = {
            ids[index]: group_id(record) for index, (record, _) in enumerate_records(record_runs)
        }
        for id_ in ids[:count]:
            if id_ not in group_ids_by_message_id:  # The record was erased.
                drop_messages_missing_records(
                    self._dispatcher, self._topic_access, range(id_, id_ + 1)
                )
            elif (
                id_ not in self._session_of_id
                and (range_id := open_messages.row_of(id_)) is not None
            ):
                session_id = session_of_group(group_ids_by_message_id[id_])
                session_messages = self._by_session.get(session_id) or _SessionMessages(session_id)
                self._by_session[session_id] = self._session_of_id[id_] = session_messages
                session_messages.open_count += 1
                self._set_phase(id_, session_messages, open_messages.delivery_of(range_id).phase)
        await asyncio.sleep(0)
        return count

    def _on_phase_change(self, ids: range, old_phase: int | None, new_phase: int | None) -> None:
        if old_phase is None:
            self._unindexed_ids.append(ids)
        else:
            for id_ in filter(self._session_of_id.__contains__, ids):
                self._set_phase(id_, self._session_of_id[id_], new_phase)
        if new_phase == READY:
            self._wake()

    def _set_phase(self, id_: int, session_messages: _SessionMessages, phase: int | None) -> None:
        session_messages.ready.discard(id_)
        session_messages.leased.pop(id_, None)
        if phase == READY:
            session_messages.ready.add(id_)
        elif phase == LEASED:
            session_messages.leased[id_] = None
        elif phase is None:
            del self._session_of_id[id_]
            session_messages.open_count -= 1
            if not session_messages.open_count:
                del self._by_session[session_messages.session]
        self._update_availability(session_messages)

    def _update_availability(self, session_messages: _SessionMessages) -> None:
        if session_messages.ready and session_messages.session not in self.stored.locks:
            self.available_sessions[session_messages.session] = None
        else:
            self.available_sessions.pop(session_messages.session, None)


def session_of_group(group: bytes | None) -> str:
    """Return the id of the message session for a message's group id, or NO_SESSION if it has none."""
    return group.decode(errors="replace") if group else NO_SESSION
