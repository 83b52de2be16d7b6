"""Collects the entries that one command gets from consumer groups, and waits for new ones.

Invariant: if a command fails or its client leaves, the new entries that it took are given back. They
stay pending only if this node dies, or cannot reach the group for a minute.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from streamlog.messaging.core import Core
from streamlog.messaging.guard import Guard
from streamlog.messaging.streams.entries import FIRST_ID, LAST_ID, Entry, EntryId, fields_of
from streamlog.messaging.streams.groups import Group, NoGroup
from streamlog.messaging.streams.reading import HOLD_STEP_BYTES, ITEM_BYTES
from streamlog.messaging.waiting import first_done
from streamlog.model.access.rules import Usage
from streamlog.model.errors import StreamlogError
from streamlog.queues.stream_groups.pages import PAGE_ENTRIES, id_from, stored_id
from streamlog.queues.v1 import stream_groups_pb2 as pb

GROUP_REPLY_BYTES: Final = 8 << 20
"""The size of a reply, as `reading` counts it, at which a command takes no further entries."""


class Claim(NamedTuple):
    """The options of XCLAIM and XAUTOCLAIM. `pb.GroupRequest` describes the fields."""

    idle_ms_min: int
    ids_only: bool = False
    idle_ms: int = 0
    deliveries: int | None = None


class GroupReading:
    """Reads from consumer groups for one Redis command.

    An entry has no fields if its record is deleted or not wanted.

    `hold` reserves memory for the reply, and may raise StreamlogError.
    """

    def __init__(
        self, core: Core, guard: Guard, consumer: bytes, hold: Callable[[int], None]
    ) -> None:
        self._core, self._guard, self._consumer, self._hold = core, guard, consumer, hold
        self.held_bytes = self._size_bytes = 0
        self._taken: list[tuple[Group, pb.GroupRequest]] = []
        self.deleted: list[EntryId] = []
        """The ids of pending entries that a claim has removed, because their records were deleted."""

    @property
    def _has_room(self) -> bool:
        return self._size_bytes < GROUP_REPLY_BYTES

    async def new(self, group: Group, count: int) -> list[Entry]:
        """Take up to `count` entries that the group has not delivered yet."""
        found: list[Entry] = []
        while self._has_room:
            request = self._request(group, pb.GROUP_VERB_TAKE, count - len(found))
            request.has_entries = bool(self._taken)
            self._taken.append((group, request))
            if not (page := await self._read(group, request, found)).entries:
                self._taken.pop()
            if not page.is_full:
                break
        return found

    async def history(self, group: Group, after: EntryId, count: int) -> list[Entry]:
        """Deliver up to `count` of the consumer's pending entries again."""
        first = min(after.plus(1), LAST_ID)
        # An empty history would tell the client that nothing is pending.
        found, _ = await self._scan(
            group, pb.GROUP_VERB_REREAD, first, count if self._has_room else 1
        )
        return found

    async def claim_from(
        self, group: Group, first: EntryId, count: int, claim: Claim
    ) -> tuple[list[Entry], EntryId]:
        """Claim up to `count` entries. Return them, and the id at which to continue, or else 0-0."""
        return await self._scan(group, pb.GROUP_VERB_CLAIM, first, count, **claim._asdict())

    async def claim(self, group: Group, ids: list[EntryId], claim: Claim) -> list[Entry]:
        """Claim the given entries, if they are pending and have been idle for long enough."""
        found, at = list[Entry](), 0
        while at < len(ids) and self._has_room:
            request = self._request(group, pb.GROUP_VERB_CLAIM, PAGE_ENTRIES, **claim._asdict())
            request.ids.extend(map(stored_id, ids[at : at + PAGE_ENTRIES]))
            at += (await self._read(group, request, found)).count
        return found

    async def _scan(
        self, group: Group, verb: pb.GroupVerb, first: EntryId, count: int, **fields: Any
    ) -> tuple[list[Entry], EntryId]:
        found: list[Entry] = []
        while True:
            left = count - len(found) - len(self.deleted)
            request = self._request(group, verb, left, first=stored_id(first), **fields)
            page = await self._read(group, request, found)
            first = EntryId(*id_from(page.next))
            if not (page.is_full and first != FIRST_ID and self._has_room):
                return found, first

    def _request(
        self, group: Group, verb: pb.GroupVerb, count: int, **fields: Any
    ) -> pb.GroupRequest:
        return group.request(
            verb, holder=self._consumer, count=min(count, PAGE_ENTRIES + 1), **fields
        )

    async def _read(
        self, group: Group, request: pb.GroupRequest, found: list[Entry]
    ) -> pb.GroupResponse:
        page = await group.call(request)
        self._guard.charge(Usage.FETCH, size_bytes := page.ByteSize())
        self._size_bytes += size_bytes
        for each in page.entries:
            fields = fields_of(each.record) if each.HasField("record") else []
            found.append(Entry(EntryId(*id_from(each.id)), fields))
            self._size_bytes += ITEM_BYTES * (len(fields) + 1)
        self.deleted += (EntryId(*id_from(each)) for each in page.deleted)
        if (unheld := self._size_bytes - self.held_bytes) > HOLD_STEP_BYTES:
            self._hold(unheld)
            self.held_bytes += unheld
        return page

    async def until_changed(self, groups: Sequence[Group]) -> list[Group]:
        """Wait until some of the groups may have new entries or an error, and return those groups."""
        return await first_done(self._core.tasks, _watch, groups)

    def give_back(self) -> asyncio.Task[None] | None:
        """Start to return the new entries to their groups, because the client will not get them."""
        return (
            self._core.tasks.start(self._give_back(), "give entries back") if self._taken else None
        )

    async def _give_back(self) -> None:
        for group, request in self._taken:
            request.verb = pb.GROUP_VERB_GIVE_BACK
            with suppress(StreamlogError, NoGroup):
                await group.call(request)


async def _watch(group: Group) -> None:
    with suppress(StreamlogError, NoGroup):  # The next read reports it.
        await group.call(group.request(pb.GROUP_VERB_WAIT))
