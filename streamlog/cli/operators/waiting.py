"""Waiting for something the cluster carries out by itself.

The wish is committed before anybody waits, so a command that is interrupted, or gives up, leaves
nothing half done: the cluster goes on, and the same command can be run again to go on waiting.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Final

from streamlog.cli.progress import StatusLine
from streamlog.model.command_failure import CommandFailed

POLL_S: Final = 0.5
FIRST_POLL_S: Final = 0.02
"""What is done at once is seen at once; the pauses double."""
UNANSWERED_S: Final = 60.0
"""Without an answer for so long, a wait ends; leaders change in less."""
UNSEEN: Final = "the change was made, but waiting for it needs that permission; see --no-wait"
"""Not a success: scripts stop nodes once a wait has ended well."""

Look = Callable[[], Awaitable[str | None]]
"""What is still to be done, for people; None: nothing."""


async def wait_until(look: Look, *, timeout_s: float | None, afterwards: str) -> None:
    """Look, soon twice a second, until nothing is left to do, with a line on the terminal.

    Args:
        look: may raise ClientError; retriable ones are borne for a while.
        timeout_s: seconds; None: no end.
        afterwards: what whoever gave up waiting is told.

    Raises CommandFailed (the time is up), ClientError.
    """
    from streamlog.client import ClientError

    began_s = answered_s = time.monotonic()
    pause_s = FIRST_POLL_S
    left: str | None = "no node has answered yet"
    with StatusLine() as status:
        while True:
            try:
                left = await look()
                answered_s = time.monotonic()
            except ClientError as error:
                if not error.retriable or time.monotonic() - answered_s > UNANSWERED_S:
                    raise
            if left is None:
                return
            status.show(left)
            if timeout_s is not None and time.monotonic() - began_s >= timeout_s:
                raise CommandFailed(f"not done within {timeout_s:g} s: {left}; {afterwards}")
            pause_s = min(2 * pause_s, POLL_S)
            await asyncio.sleep(pause_s)


@contextmanager
def advised(**advice: str) -> Iterator[None]:
    """Refusals of these reasons end with what to do about them. Raises CommandFailed."""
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
