"""Keeps track of the nodes to which a queue's `LocalWorker` passes messages.

The queue's head lists these *recipients*. The next coordinator can therefore resume as soon as each
of them has reported the messages that it holds. It waits GRACE_MS for one that does not report.

Invariant: a link gets its first message only after a commit that lists its node. That commit also
keeps a deposed coordinator from delivering to a node that has already reported to the next one.
"""

from __future__ import annotations

import asyncio
from typing import Final

from streamlog.queues.core.dispatcher import Dispatcher
from streamlog.queues.core.reservation import LOCAL_ID
from streamlog.queues.intake import Intake
from streamlog.queues.workers import Workers

GRACE_MS: Final = 3_000
"""How long the next coordinator keeps the local worker's leases. It exceeds a reservation's window."""
_UNKNOWN: Final = 0
"""A placeholder for the recipients of a coordinator that has not listed them. It never reports."""


class Recipients:
    """The nodes that may hold a queue's messages. Each is known by its *member*, a random process id."""

    def __init__(self, queue: Dispatcher, workers: Workers, intake: Intake) -> None:
        """Begin to wait for the former coordinator's recipients, if they may hold any messages."""
        self._queue, self._workers, self._intake = queue, workers, intake
        self._links: set[tuple[int, int]] = set()
        self._listed_at = 0
        """The revision that lists the newest link."""
        self._awaited: set[int] = set()
        self._timer: asyncio.TimerHandle | None = None
        if workers.may_have_inherited:
            is_listed = queue.head.HasField("recipients")
            self._awaited = set(queue.head.recipients.members) if is_listed else {_UNKNOWN}
            wait_s = GRACE_MS / 1_000 if self._awaited else 0
            self._timer = asyncio.get_running_loop().call_later(wait_s, self._stop_waiting)
        self._list()

    @property
    def are_awaited(self) -> bool:
        """Whether a recipient of the former coordinator may still claim messages."""
        return self._timer is not None

    @property
    def are_committed(self) -> bool:
        """Whether the next coordinator would wait for all present recipients."""
        return self._workers.commits.committed >= self._listed_at

    def add(self, member: int, link: int) -> None:
        """Add a link that holds messages, or is about to get some."""
        if (member, link) not in self._links:
            self._links.add((member, link))
            self._listed_at = self._workers.commits.next_revision
            self._list()

    def remove(self, member: int, link: int) -> None:
        """Remove a link whose messages have been settled."""
        if (member, link) in self._links:
            self._links.remove((member, link))
            self._list()
            self._workers.commits.soon()

    def report(self, member: int) -> None:
        """Record that a node has claimed all its messages, and now ignores the former coordinator."""
        if member in self._awaited:
            self._awaited.remove(member)
            if not self._awaited:
                self._stop_waiting()

    def close(self) -> None:
        """Stop the timer, because the worker has ended."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None

    def _stop_waiting(self) -> None:
        self.close()
        if self._awaited:
            self._workers.inheritance.give_up_on(LOCAL_ID)
        else:
            self._workers.inheritance.report(LOCAL_ID)
        self._awaited.clear()
        self._list()
        self._queue.end_grace(GRACE_MS, self._workers.moment())
        self._workers.commits.wake()
        self._workers.offer()

    def _list(self) -> None:
        if self._intake.stores_recipients and _UNKNOWN not in self._awaited:
            members = {member for member, _ in self._links} | self._awaited
            self._queue.head.recipients.members[:] = sorted(members)
            self._queue.head.recipients.SetInParent()
