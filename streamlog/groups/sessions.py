"""Buffers the messages for one connected member, and records why its stream ends.

Assignments are not queued. One is marked as due, and is built from the committed state when it is
sent. A slow member therefore gets the newest assignment instead of a backlog.

Invariant: at most REPLIES_MAX responses are buffered. A member that exceeds this is disconnected.
"""

from __future__ import annotations

from typing import Final

from consumer_groups.coordinator.state import Member
from consumer_groups.types import GroupName, MemberId
from replication.errors import Overloaded
from replication.wakeup import Wakeup
from streamlog.groups.held import InProgressRecordsTracker

REPLIES_MAX: Final = 256


class MemberSession:
    """The coordinator's state for one connected member: what to send it, and why its stream ended."""

    def __init__(self, group: GroupName, member_id: MemberId) -> None:
        self.group = group
        self.member_id = member_id
        self.handled_count = -1
        """The highest value that the member has reported of its progress counter, or -1 before any report.

        The member increases the counter when it handles records, or finds none to handle.
        """
        self.records_in_progress = InProgressRecordsTracker()
        self.grants: set[tuple[int, int, int]] = set()
        """The partition assignments that the member has been sent, as (topic id, partition, grant epoch)."""
        self.ended = False
        self.end_error: Exception | None = None
        """The error that ended the session, or None after a normal end."""
        self._last_seen_member: Member | None = None
        self._must_send_assignment = False
        self._replies: list[bytes] = []
        self._output_ready = Wakeup()

    def on_member_updated(self, member: Member) -> None:
        """Schedule sending the member its assignment, if its epoch or partitions have changed."""
        previous_member = self._last_seen_member
        self._last_seen_member = member
        if (
            previous_member is None
            or previous_member.epoch != member.epoch
            or previous_member.owned is not member.owned
            or previous_member.revoking is not member.revoking
        ):
            self.mark_assignment_due()

    def mark_assignment_due(self) -> None:
        """Schedule sending the member its current assignment, and wake the stream's writer."""
        self._must_send_assignment = True
        self._output_ready.notify()

    def reply(self, message: bytes) -> None:
        """Buffer a response for sending."""
        if len(self._replies) >= REPLIES_MAX:
            self.end(Overloaded("queue of answers to a member", REPLIES_MAX, REPLIES_MAX))
            return
        self._replies.append(message)
        self._output_ready.notify()

    def end(self, reason: Exception | None) -> None:
        """End the stream after the buffered responses are sent. Only the first reason is kept."""
        if not self.ended:
            self.ended = True
            self.end_error = reason
            self._output_ready.notify()

    async def wait_for_output(self) -> None:
        """Wait until there is an assignment or a response to send, or the session ends."""
        if not (self._must_send_assignment or self._replies or self.ended):
            await self._output_ready.wait()

    def take_assignment_due(self) -> bool:
        """Return whether the member's assignment must be sent now, and reset that flag."""
        is_due = self._must_send_assignment
        self._must_send_assignment = False
        return is_due and not self.ended

    @property
    def is_finished(self) -> bool:
        """Whether the session has ended and all responses have been taken."""
        return self.ended and not self._replies

    def take_replies(self) -> list[bytes]:
        """Remove and return the buffered responses, oldest first."""
        replies = self._replies
        self._replies = []
        return replies
