"""Indexes the open messages of a queue by their message session.

The index has only ids. A message that waits for its session's holder stays READY in the queue, so
it counts no delivery and its body stays in the log. A new coordinator reads the open messages again.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Final

from sortedcontainers import SortedList

from streamlog.model.messaging.envelope import group_id
from streamlog.queues.core.dispatcher import RECEIVE_BYTES, Dispatcher
from streamlog.queues.core.sessions import StoredSessions
from streamlog.queues.core.state import LEASED, READY
from streamlog.queues.receipts import receipts_of
from streamlog.queues.rows import drop_missing, numbered
from streamlog.queues.topic_access import TopicAccess

NO_SESSION: Final = "$none"
"""The session of the messages that have no session id."""
STEP_MESSAGES: Final = 500


@dataclass(slots=True)
class _Line:
    """The ids of one session's open messages."""

    session: str
    open: int = 0
    ready: SortedList[int] = field(default_factory=SortedList)
    leased: dict[int, None] = field(default_factory=dict)


class SessionIndex:
    """An index of a queue's open messages by session. The queue then reads ahead up to max.open."""

    def __init__(
        self,
        queue: Dispatcher,
        stored: StoredSessions,
        topic_access: TopicAccess,
        wake: Callable[[], None],
    ) -> None:
        self._queue, self._topic_access, self._wake = queue, topic_access, wake
        self.stored = stored
        self._lines: dict[str, _Line] = {}
        self._line_of: dict[int, _Line] = {}
        rows = sorted(queue.open.messages.items())
        self._unread = deque(range(id_, id_ + row.length) for id_, row in rows)
        self.available: dict[str, None] = {}
        """The sessions that have ready messages and no lock. The first has waited longest."""
        queue.open.on_moved = self._moved

    def close(self) -> None:
        """Stop following the queue."""
        if self._queue.open.on_moved == self._moved:
            self._queue.open.on_moved = None
        self._wake = lambda: None

    def sessions(self) -> list[str]:
        """Return the sorted ids of the sessions that have open messages or a state."""
        return sorted({*self._lines, *self.stored.states})

    def ready(self, session: str, count: int) -> list[int]:
        """Return the ids of a session's next messages."""
        return list(line.ready.islice(0, count)) if (line := self._lines.get(session)) else []

    def receipts(self, session: str) -> list[bytes]:
        """Return the receipts of a session's leased messages."""
        held, found = self._queue.open, list[bytes]()
        for id_ in line.leased if (line := self._lines.get(session)) else ():
            if (row := held.row_of(id_)) is not None:
                lease = held.delivery(row).lease
                found += receipts_of(self._queue.head.queue_id, range(id_, id_ + 1), lease)
        return found

    def set_lock(self, session: str, token: int) -> None:
        """Give a session to the holder with this token, or to nobody if it is 0."""
        self.stored.set_lock(session, token)
        if line := self._lines.get(session):
            self._review(line)

    async def catch_up(self) -> None:
        """Read the session ids of the messages that are open by now. Raises StreamlogError."""
        for _ in range(len(self._unread)):
            while ids := self._unread[0]:
                self._unread[0] = ids[await self._read_some(ids) :]
            self._unread.popleft()

    async def _read_some(self, ids: range) -> int:
        """Add some of the first of these messages to the index, and return how many."""
        held = self._queue.open
        if (row := held.row_of(ids.start)) is None:
            return 1
        whole, skipped = held.messages[row], ids.start - row
        fitting = max(1, RECEIVE_BYTES // max(1, whole.size_bytes))
        count = min(len(ids), whole.length - skipped, fitting, STEP_MESSAGES)
        (parts,) = await self._topic_access.records([whole.part(skipped, count)])
        groups = {ids[index]: group_id(record) for index, (record, _) in numbered(parts)}
        for id_ in ids[:count]:
            if id_ not in groups:  # The record was erased.
                drop_missing(self._queue, self._topic_access, range(id_, id_ + 1))
            elif id_ not in self._line_of and (row := held.row_of(id_)) is not None:
                session = session_named(groups[id_])
                line = self._lines.get(session) or _Line(session)
                self._lines[session] = self._line_of[id_] = line
                line.open += 1
                self._place(id_, line, held.delivery(row).phase)
        await asyncio.sleep(0)
        return count

    def _moved(self, ids: range, before: int | None, after: int | None) -> None:
        if before is None:
            self._unread.append(ids)
        else:
            for id_ in filter(self._line_of.__contains__, ids):
                self._place(id_, self._line_of[id_], after)
        if after == READY:
            self._wake()

    def _place(self, id_: int, line: _Line, phase: int | None) -> None:
        line.ready.discard(id_)
        line.leased.pop(id_, None)
        if phase == READY:
            line.ready.add(id_)
        elif phase == LEASED:
            line.leased[id_] = None
        elif phase is None:
            del self._line_of[id_]
            line.open -= 1
            if not line.open:
                del self._lines[line.session]
        self._review(line)

    def _review(self, line: _Line) -> None:
        if line.ready and line.session not in self.stored.locks:
            self.available[line.session] = None
        else:
            self.available.pop(line.session, None)


def session_named(group: bytes | None) -> str:
    """Return the session of a message that has this group id."""
    return group.decode(errors="replace") if group else NO_SESSION
