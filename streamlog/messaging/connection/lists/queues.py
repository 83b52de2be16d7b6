"""Finds and creates the queues behind lists. A list without a queue is simply empty."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final, Literal

from streamlog.messaging.catalog.decisions import queue_locked_error
from streamlog.messaging.connection.definitions import VirtualHostOperations
from streamlog.messaging.v1.links_pb2 import QUERY_COUNT, CarryResponse
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.entries import QUEUE, CatalogQueue
from streamlog.model.messaging.names import RESERVED_PREFIXES, check_name

ELEMENTS_MAX: Final = 10_000
"""The most elements of one push or pop."""

ListEnd = Literal["left", "right"]


def invalid_list_operation_error(error_message: str) -> StreamlogError:
    """Return an INVALID_REQUEST error for an operation that Redis lists do not support."""
    return StreamlogError(Reason.INVALID_REQUEST, error_message)


def wrong_end_error(queue: CatalogQueue) -> StreamlogError:
    """Return the error for a push or a pop at the end of a list that would break its FIFO order."""
    push_side_letter, pop_side_letter = "LR" if queue.push_end == "left" else "RL"
    return invalid_list_operation_error(
        f"lists are first in, first out here; until {queue.name!r} is empty, add to it only with"
        f" {push_side_letter}PUSH, and take from it only with {pop_side_letter}POP or B{pop_side_letter}POP"
    )


class ListQueues:
    """Finds and creates the queues behind one session's Redis lists. Its methods raise StreamlogError."""

    def __init__(self, session: VirtualHostOperations) -> None:
        self._session = session
        self.core = session.core
        self.guard = session.guard

    def check(self, name: str, verb: str) -> None:
        """Validate a list's name, and check that the user may do `verb`, such as "send to", with it."""
        check_name("key", name)
        self.guard.check(verb, QUEUE, name)

    async def authorize(self, names: Sequence[str], verb: str) -> None:
        """Prepare a command on these lists: wait for the user's quota, and check names and permissions.

        Then wait until this node's copy of the catalog is up to date.
        """
        await self.guard.wait_for_quota(QuotaKind.CALL, 1)
        for name in names:
            self.check(name, verb)
        await self.core.current_topology()

    def get(self, name: str) -> CatalogQueue | None:
        """Return a list's queue, if it has one."""
        return self.core.mirror.topology.queues.get((self._session.vhost, name))

    async def get_or_create(self, name: str, push_end: str = "") -> CatalogQueue:
        """Return a list's queue, which is created if necessary."""
        if not name or name.startswith(RESERVED_PREFIXES):
            prefixes = ", ".join(map(repr, RESERVED_PREFIXES))
            raise invalid_list_operation_error(
                f"the key {name!r} of a list must not be empty or begin with {prefixes}"
            )
        while (queue := self.get(name)) is None:
            self.check(name, "declare")
            new_queue = CatalogQueue(self._session.vhost, name, owner=self.guard.user)
            await self._session.create_queue(
                new_queue._replace(push_end=push_end, ends_when_empty=True)
            )
        return queue

    async def call_host(self, name: str, **request_fields: Any) -> CarryResponse:
        """Send a request to the node that hosts a list's queue, and return the response.

        The response is empty if the list has no queue.
        """
        if queue := self.get(name):
            if queue.session:
                raise queue_locked_error(queue)
            try:
                return await self.core.destinations.link_to(queue).call(**request_fields)
            except StreamlogError as error:
                if error.reason is not Reason.UNKNOWN_QUEUE:
                    raise
        return CarryResponse()

    async def length(self, name: str) -> int:
        """Return a list's length, without checking any permission."""
        return (await self.call_host(name, query=QUERY_COUNT)).messages
