"""Starts a connection's XADDs when their bytes arrive, and answers them when they are committed.

Neither step wakes the connection's task (ADR 79). An XADD that would have to wait is left to that
task, which makes the same checks.

Invariant: replies are sent in the order of their commands, even if the streams commit in another.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

from replication.wakeup import Wakeup
from streamlog.messaging.session import EntryId, MessagingSession, PendingAddition
from streamlog.model.errors import StreamlogError
from streamlog.protocols.messaging.output import ConnectionOutput
from streamlog.protocols.redis import resp
from streamlog.protocols.redis.commands import COMMAND_COST_BYTES, WORK_PER_TURN
from streamlog.protocols.redis.resp import RedisError, Reply
from streamlog.protocols.redis.streams import parse_xadd, xadd_reply

UNANSWERED_MAX: Final = 1_000
_XADD_NAMES: Final = (b"XADD", b"xadd")
_XADD_WORDS_MIN: Final = 5


class _RefusedCommand(NamedTuple):
    """An XADD that failed its checks, and whose reply waits for those of earlier commands."""

    result: RedisError


class FastXadd:
    """The XADDs of one connection that have started without its task, and that await their replies."""

    __slots__ = ("_all_answered", "_output", "_send_reply", "unanswered")

    def __init__(self, output: ConnectionOutput, send_reply: Callable[[Reply], None]) -> None:
        self._output = output
        self._send_reply: Callable[[Reply], None] | None = send_reply
        self.unanswered: deque[PendingAddition | _RefusedCommand] = deque()
        self._all_answered: Wakeup | None = None

    def start_commands(self, session: MessagingSession, buffer: bytearray) -> bool:
        """Start the XADDs at the beginning of the buffer, and remove them from it.

        Return True if this has stopped only to let the event loop run other tasks.
        """
        unanswered = self.unanswered
        work_bytes = 0
        while buffer and (command := resp.peek_small_command(buffer)) is not None:
            words, size_bytes = command
            if (
                words[0] not in _XADD_NAMES
                or len(words) < _XADD_WORDS_MIN
                or len(unanswered) >= UNANSWERED_MAX
                or not session.flow.may_publish
            ):
                break
            try:
                trim, may_create, fields = (
                    (None, True, words[3:])
                    if words[2] == b"*" and len(words) % 2
                    else parse_xadd(words[1:])
                )
                addition = session.streams.try_add(
                    words[1], fields, trim, may_create, self._send_ready_replies
                )
                if addition is None:
                    break
                unanswered.append(addition)
            except (RedisError, StreamlogError) as error:
                unanswered.append(_RefusedCommand(RedisError.from_error(error)))
                self._send_ready_replies()
            del buffer[:size_bytes]
            if (work_bytes := work_bytes + size_bytes + COMMAND_COST_BYTES) >= WORK_PER_TURN:
                return True
        return False

    async def wait_until_answered(self) -> None:
        """Wait until every reply was sent. Only one task may wait."""
        while self.unanswered:
            self._all_answered = Wakeup()
            await self._all_answered.wait()
        self._all_answered = None

    def close(self) -> None:
        """Drop the unsent replies, and the reference to the connection."""
        self.unanswered.clear()
        self._send_reply = None

    def _send_ready_replies(self) -> None:
        unanswered = self.unanswered
        while unanswered and (result := unanswered[0].result) is not None:
            command = unanswered.popleft()
            if type(result) is EntryId:
                entry_id = b"%d-%d" % result
                reply = b"$%d\r\n%b\r\n" % (len(entry_id), entry_id)
                (self._output.add if unanswered else self._output.write_now)(reply)
            elif self._send_reply is not None:
                self._send_reply(
                    command.result if isinstance(command, _RefusedCommand) else xadd_reply(command)
                )
        if self._all_answered is not None and not unanswered:
            self._all_answered.notify()
