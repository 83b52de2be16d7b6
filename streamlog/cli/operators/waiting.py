"""Waits for a change that the cluster carries out in the background.

The desired state is committed before the wait begins. If a command is interrupted or times out, the
cluster still completes the change, and running the command again resumes the wait.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from streamlog.cli.progress import StatusLine
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.operations.trackers import WATCH_HINT, MoveTracker

if TYPE_CHECKING:
    from streamlog.client import Admin, PartitionAssignment

POLL_INTERVAL_S_MAX: Final = 0.5
POLL_INTERVAL_S_BASE: Final = 0.02
"""The starting value of the poll interval, which doubles before each pause.

It is short, so that a quick change is seen at once.
"""
NO_ANSWER_TIMEOUT_S: Final = 60.0
"""How long a command that waits for a change tolerates getting no answer from the cluster.

A leader election takes less time than this.
"""
WAIT_DENIED_ADVICE: Final = (
    "the change was made, but waiting for it needs that permission; see --no-wait"
)
"""The advice for a user who may make a change, but lacks the permission to wait for it.

The command still exits with an error, because a script would take success as a sign that it may
now stop a node.
"""

ProgressPoll = Callable[[], Awaitable[str | None]]
"""A function that checks the progress of a change in the cluster.

It returns a text for the user about the remaining work, or None when the change is complete.
"""


async def poll_until_done(poll: ProgressPoll, *, timeout_s: float | None, afterwards: str) -> None:
    """Call `poll` repeatedly until no work remains, and show the progress on the terminal.

    Args:
        poll: Describes the remaining work, or returns None when there is none. Its retriable
            ClientErrors are tolerated for `NO_ANSWER_TIMEOUT_S`.
        timeout_s: The time limit in seconds, or None for no limit.
        afterwards: Advice to append to the error message after a timeout.

    Raises CommandFailed on a timeout, or ClientError.
    """
    from streamlog.client import ClientError

    started_at_s = last_answered_at_s = time.monotonic()
    pause_s = POLL_INTERVAL_S_BASE
    remaining_work: str | None = "no node has answered yet"
    with StatusLine() as status:
        while True:
            try:
                remaining_work = await poll()
                last_answered_at_s = time.monotonic()
            except ClientError as error:
                if (
                    not error.retriable
                    or time.monotonic() - last_answered_at_s > NO_ANSWER_TIMEOUT_S
                ):
                    raise
            if remaining_work is None:
                return
            status.show(remaining_work)
            if timeout_s is not None and time.monotonic() - started_at_s >= timeout_s:
                raise CommandFailed(
                    f"not done within {timeout_s:g} s: {remaining_work}; {afterwards}"
                )
            pause_s = min(2 * pause_s, POLL_INTERVAL_S_MAX)
            await asyncio.sleep(pause_s)


@contextmanager
def with_error_advice(**advice: str) -> Iterator[None]:
    """Convert a ClientError in the block into CommandFailed, adding the advice for its error reason.

    Each keyword argument maps an error reason, such as PERMISSION_DENIED, to its advice. If the request
    may have taken effect despite the error, the advice is to run the command again. Other errors are
    raised unchanged.
    """
    from streamlog.client import ClientError

    try:
        yield
    except ClientError as error:
        if error.reason in advice:
            raise CommandFailed(f"{error}; {advice[error.reason]}") from error
        if error.indefinite:
            raise CommandFailed(
                f"{error}; the change may still have been applied, so run the command again"
            ) from error
        raise


async def wait_for_moves(
    admin: Admin, wanted: Sequence[PartitionAssignment], timeout_s: float | None
) -> None:
    """Wait until the partitions are on their assigned nodes. Raises CommandFailed or ClientError."""
    with with_error_advice(PERMISSION_DENIED=WAIT_DENIED_ADVICE):
        await poll_until_done(
            MoveTracker(admin, wanted).poll_progress, timeout_s=timeout_s, afterwards=WATCH_HINT
        )
