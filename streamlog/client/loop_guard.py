"""Binds a client object to one process, thread and event loop.

The objects are not thread-safe, and gRPC does not survive a fork. Use from elsewhere would silently
corrupt state, so it is refused. A call that can wait, or that works on a whole batch, checks all
three. A call that handles one record checks only the thread, which a fork resets.
"""

from __future__ import annotations

import asyncio
import os
from threading import get_ident
from typing import Final
from weakref import WeakSet

from streamlog.client.errors import WrongUse

NOT_BOUND: Final = 0


class LoopGuard:
    """Detects the use of a client object from the wrong process, thread or event loop.

    The object belongs to the event loop that first uses it. Invariant: in a forked child, `thread`
    matches no thread.
    """

    __slots__ = ("__weakref__", "_loop", "_name_in_errors", "_pid", "thread")

    def __init__(self, what: str) -> None:
        """Create an unbound guard. `what` names the guarded object in errors."""
        self._name_in_errors = what
        self._pid = os.getpid()
        self._loop: asyncio.AbstractEventLoop | None = None
        self.thread = NOT_BOUND
        """The id of the thread that the object belongs to."""
        _ALL_GUARDS.add(self)

    def check(self) -> None:
        """Raise WrongUse if the caller is in another process, thread or event loop than the owner.

        The first call makes the current thread and event loop the owner.
        """
        if os.getpid() != self._pid:
            raise self._forked_error()
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            raise self._wrong_use_error(
                "is used where no event loop runs", _USE_SYNC_HINT
            ) from None
        if self._loop is None:
            self._loop, self.thread = loop, get_ident()
        elif self.thread != get_ident():
            raise self.wrong_thread_error()
        elif loop is not self._loop:
            raise self._wrong_use_error(
                "is used in another event loop than that of its first use", _ONE_LOOP_HINT
            )

    def wrong_thread_error(self) -> WrongUse:
        """Return the error for a use in another thread or process."""
        if os.getpid() != self._pid:
            return self._forked_error()
        if self.thread == NOT_BOUND:
            return self._wrong_use_error("was not started", "enter it: async with ...")
        return self._wrong_use_error(
            "is used in another thread than that of its first use", _USE_SYNC_HINT
        )

    def _forked_error(self) -> WrongUse:
        return self._wrong_use_error(
            f"was made in process {self._pid} and is used in its fork {os.getpid()}",
            "make it after the fork",
        )

    def _wrong_use_error(self, problem: str, remedy: str) -> WrongUse:
        return WrongUse(f"the {self._name_in_errors} {problem}; {remedy}")


_USE_SYNC_HINT = "use streamlog.client.sync from threads and scripts"
_ONE_LOOP_HINT = "make one for each loop, and close it there"

_ALL_GUARDS: Final[WeakSet[LoopGuard]] = WeakSet()
"""All guards in this process, so that a fork can reset them."""


def _unbind_guards_after_fork() -> None:
    for guard in _ALL_GUARDS:
        guard.thread = NOT_BOUND


os.register_at_fork(after_in_child=_unbind_guards_after_fork)
