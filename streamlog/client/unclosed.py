"""Makes a client object that was never closed report its lost work when the program exits.

An example of lost work is records that a producer has not sent. Such a client reports in
`__del__`. That is not enough, because a pending gRPC call can keep the client alive beyond the end
of the program.
"""

from __future__ import annotations

import weakref
from asyncio import AbstractEventLoop
from typing import Protocol


class _Client(Protocol):
    """A client object whose `__del__` reports the work that was lost because it was not closed."""

    def __del__(self) -> None: ...


def report_at_exit(client: _Client, loop: AbstractEventLoop) -> None:
    """Call the client's `__del__` when the program exits, if the client still exists.

    Both arguments are held weakly. The event loop refers to its clients, so a strong reference to
    it would keep an abandoned loop and all of its clients in memory.
    """
    weakref.finalize(client, _report_if_alive, weakref.ref(client), weakref.ref(loop))


def _report_if_alive(
    client_ref: weakref.ref[_Client], loop_ref: weakref.ref[AbstractEventLoop]
) -> None:
    unclosed_client = client_ref()
    event_loop = loop_ref()
    # A loop that still runs belongs to the blocking client, whose exit handler closes its objects.
    if unclosed_client is not None and event_loop is not None and not event_loop.is_running():
        unclosed_client.__del__()
