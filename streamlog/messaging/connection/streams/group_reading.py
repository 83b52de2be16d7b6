"""Collects the entries that one command gets from consumer groups, and waits for new ones.

Invariant: if a command fails or its client leaves, the new entries that it took are given back. They
stay pending only if this node dies, or cannot reach the group for a minute.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, Final, NamedTuple

from streamlog.messaging.connection.streams.groups import GroupNotFound, StreamGroupHandle
from streamlog.messaging.connection.streams.reading import ITEM_OVERHEAD_BYTES, RESERVE_STEP_BYTES
from streamlog.messaging.core import MessagingCore
from streamlog.messaging.guard import AccessGuard
from streamlog.messaging.transport.stream_entries import (
    FIRST_ID,
    LAST_ID,
    EntryId,
    StreamEntry,
    record_to_fields,
)
from streamlog.messaging.waiting import wait_for_first
from streamlog.model.access.rules import QuotaKind
from streamlog.model.errors import StreamlogError
from streamlog.queues.stream_groups.pages import PAGE_ENTRIES_MAX, id_from_proto, id_to_proto
from streamlog.queues.v1 import stream_groups_pb2 as pb

GROUP_REPLY_BYTES: Final = 8 << 20
"""The size of a reply at which a command takes no further entries from consumer groups.

The size includes ITEM_OVERHEAD_BYTES for each id, field name and value.
"""


class ClaimOptions(NamedTuple):
    """The options of XCLAIM and XAUTOCLAIM. `pb.GroupRequest` describes the fields."""

    idle_ms_min: int
    ids_only: bool = False
    idle_ms: int = 0
    deliveries: int | None = None


class StreamGroupReader:
    """Reads and claims stream entries from Redis consumer groups, for one command.

    An entry has no fields if its record is deleted, or if the command wants only ids. The callback
    `hold` reserves memory for the reply, and may raise StreamlogError.
    """

    def __init__(
        self, core: MessagingCore, guard: AccessGuard, consumer: bytes, hold: Callable[[int], None]
    ) -> None:
        self._core = core
        self._guard = guard
        self._consumer_name = consumer
        self._reserve_memory = hold
        self.reserved_bytes = self._reply_bytes = 0
        self._take_requests: list[tuple[StreamGroupHandle, pb.GroupRequest]] = []
        self.deleted_ids: list[EntryId] = []
        """The ids of pending entries that a claim has removed, because their records were deleted."""

    @property
    def _has_room(self) -> bool:
        return self._reply_bytes < GROUP_REPLY_BYTES

    async def read_new(self, group: StreamGroupHandle, count: int) -> list[StreamEntry]:
        """Take up to `count` entries that the group has not delivered yet."""
        entries: list[StreamEntry] = []
        while self._has_room:
            request = self._page_request(group, pb.GROUP_VERB_TAKE, count - len(entries))
            request.has_entries = bool(self._take_requests)
            self._take_requests.append((group, request))
            if not (page := await self._read_page(group, request, entries)).entries:
                self._take_requests.pop()
            if not page.is_full:
                break
        return entries

    async def read_pending(
        self, group: StreamGroupHandle, after_id: EntryId, count: int
    ) -> list[StreamEntry]:
        """Deliver up to `count` of the consumer's pending entries again."""
        first_id = min(after_id.plus(1), LAST_ID)
        # An empty history would tell the client that nothing is pending.
        entries, _ = await self._scan_pending(
            group, pb.GROUP_VERB_REREAD, first_id, count if self._has_room else 1
        )
        return entries

    async def auto_claim(
        self, group: StreamGroupHandle, first_id: EntryId, count: int, claim_options: ClaimOptions
    ) -> tuple[list[StreamEntry], EntryId]:
        """Claim up to `count` idle pending entries from `first_id` on, as XAUTOCLAIM does.

        Return the entries and the id at which to continue, which is 0-0 at the end.
        """
        return await self._scan_pending(
            group, pb.GROUP_VERB_CLAIM, first_id, count, **claim_options._asdict()
        )

    async def claim(
        self, group: StreamGroupHandle, ids: list[EntryId], claim_options: ClaimOptions
    ) -> list[StreamEntry]:
        """Claim the given entries, if they are pending and have been idle for long enough."""
        entries = list[StreamEntry]()
        next_index = 0
        while next_index < len(ids) and self._has_room:
            request = self._page_request(
                group, pb.GROUP_VERB_CLAIM, PAGE_ENTRIES_MAX, **claim_options._asdict()
            )
            request.ids.extend(map(id_to_proto, ids[next_index : next_index + PAGE_ENTRIES_MAX]))
            next_index += (await self._read_page(group, request, entries)).count
        return entries

    async def _scan_pending(
        self,
        group: StreamGroupHandle,
        verb: pb.GroupVerb,
        first: EntryId,
        count: int,
        **fields: Any,
    ) -> tuple[list[StreamEntry], EntryId]:
        entries: list[StreamEntry] = []
        while True:
            remaining_count = count - len(entries) - len(self.deleted_ids)
            request = self._page_request(
                group, verb, remaining_count, first=id_to_proto(first), **fields
            )
            page = await self._read_page(group, request, entries)
            first = EntryId(*id_from_proto(page.next))
            if not (page.is_full and first != FIRST_ID and self._has_room):
                return entries, first

    def _page_request(
        self, group: StreamGroupHandle, verb: pb.GroupVerb, count: int, **fields: Any
    ) -> pb.GroupRequest:
        return group.new_request(
            verb, holder=self._consumer_name, count=min(count, PAGE_ENTRIES_MAX + 1), **fields
        )

    async def _read_page(
        self, group: StreamGroupHandle, request: pb.GroupRequest, entries: list[StreamEntry]
    ) -> pb.GroupResponse:
        page = await group.call(request)
        self._guard.charge_quota(QuotaKind.FETCH, size_bytes := page.ByteSize())
        self._reply_bytes += size_bytes
        for entry in page.entries:
            fields = record_to_fields(entry.record) if entry.HasField("record") else []
            entries.append(StreamEntry(EntryId(*id_from_proto(entry.id)), fields))
            self._reply_bytes += ITEM_OVERHEAD_BYTES * (len(fields) + 1)
        self.deleted_ids += (EntryId(*id_from_proto(deleted_id)) for deleted_id in page.deleted)
        if (unreserved_bytes := self._reply_bytes - self.reserved_bytes) > RESERVE_STEP_BYTES:
            self._reserve_memory(unreserved_bytes)
            self.reserved_bytes += unreserved_bytes
        return page

    async def wait_for_entries(
        self, groups: Sequence[StreamGroupHandle]
    ) -> list[StreamGroupHandle]:
        """Wait until some of the groups may have new entries or an error, and return those groups."""
        return await wait_for_first(self._core.tasks, _wait_for_group, groups)

    def return_entries(self) -> asyncio.Task[None] | None:
        """Start a task that gives the newly read entries back to their consumer groups.

        Call this when the client will not get the reply. Return the task, or None if nothing was read.
        """
        return (
            self._core.tasks.start(self._return_entries(), "give entries back")
            if self._take_requests
            else None
        )

    async def _return_entries(self) -> None:
        for group, request in self._take_requests:
            request.verb = pb.GROUP_VERB_GIVE_BACK
            with suppress(StreamlogError, GroupNotFound):
                await group.call(request)


async def _wait_for_group(group: StreamGroupHandle) -> None:
    with suppress(StreamlogError, GroupNotFound):  # The next read reports it.
        await group.call(group.new_request(pb.GROUP_VERB_WAIT))
