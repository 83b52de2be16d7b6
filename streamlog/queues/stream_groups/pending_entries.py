"""Lists a group's pending entries, and delivers them again to their holder or to another."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Final

from streamlog.queues.core.dispatcher import Now
from streamlog.queues.core.pending import ANY_HOLDER, Id, Pending
from streamlog.queues.stream_groups.pages import Page, id_from, stored_id
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.stream_groups_pb2 import GroupRequest, GroupResponse
from streamlog.v1.record_pb2 import Record

LOOKS_PER_CLAIM: Final = 10
"""As in Redis, a scan looks at this many pending entries for each one that it may claim."""
LOOKS_MAX: Final = 5_000
"""The most pending entries that one call looks at."""
DELIVERIES_MAX: Final = (1 << 32) - 1


class PendingEntries:
    """Answers the requests about one group's pending entries. The caller commits the decisions.

    Other requests run while a record is read, so each entry is checked again after that.
    """

    def __init__(self, pending: Pending, topic_access: TopicAccess, now: Callable[[], Now]) -> None:
        self._pending, self._topic_access, self._now = pending, topic_access, now

    def listed(self, request: GroupRequest) -> GroupResponse:
        """Return the entries in a range of ids, without their records."""
        pending, page, holder = self._pending, Page(request.count), ANY_HOLDER
        if request.HasField("holder"):
            if request.holder not in pending.holders:
                return page.response
            holder = pending.holders[request.holder].id
        ids = pending.ids(holder, id_from(request.first), id_from(request.last))
        for looks, id_ in enumerate(ids):
            if not page.room or looks == LOOKS_MAX:
                page.response.is_full |= page.room > 0
                page.response.next.CopyFrom(stored_id(id_))
                break
            if (idle_ms := self._idle_ms(id_)) >= request.idle_ms_min:
                entry, delivery = page.add(id_), pending.delivery(id_)
                entry.holder, entry.idle_ms = pending.names[delivery.holder], idle_ms
                entry.deliveries = delivery.attempts
        return page.response

    async def reread(self, request: GroupRequest, readable: range) -> GroupResponse:
        """Deliver the consumer's own pending entries again.

        A deleted one has no record, and stays pending.
        """
        pending, page = self._pending, Page(request.count)
        holder = pending.holders[request.holder].id
        for id_ in list(islice(pending.ids(holder, id_from(request.first)), page.room + 1)):
            if not page.room:
                page.response.next.CopyFrom(stored_id(id_))
                break
            record = await self._record(id_, readable)
            if id_ in pending and pending.names[pending.delivery(id_).holder] == request.holder:
                page.add(id_, record)
                if record is not None:
                    self._deliver(id_, request, is_active=False)
        return page.response

    async def claim(self, request: GroupRequest, readable: range) -> GroupResponse:
        """Give idle entries to the requesting consumer.

        Entries with deleted records stop being pending.
        """
        pending, page = self._pending, Page(request.count)
        looks = LOOKS_PER_CLAIM * page.room
        scanned = islice(pending.ids(first=id_from(request.first)), looks + 1)
        for id_ in list(map(id_from, request.ids) if request.ids else scanned):
            if not page.room or page.response.count == looks:
                page.response.next.CopyFrom(stored_id(id_))
                break
            page.response.count += 1
            if id_[1] >= readable.start and not self._may_claim(id_, request):
                continue
            if (record := await self._record(id_, readable)) is None:
                if pending.close(id_, "deleted"):
                    page.add_deleted(id_)
            elif self._may_claim(id_, request):
                self._deliver(id_, request, is_active=True)
                page.add(id_, None if request.ids_only else record)
        return page.response

    def _may_claim(self, id_: Id, request: GroupRequest) -> bool:
        return id_ in self._pending and (
            self._idle_ms(id_) >= request.idle_ms_min or self._was_delivered(id_, request)
        )

    def _was_delivered(self, id_: Id, request: GroupRequest) -> bool:
        return request.is_repeated and self._pending.delivery(id_).lease == request.call_id

    def _idle_ms(self, id_: Id) -> int:
        return max(0, self._now().wall_ms - self._pending.delivery(id_).until_ms)

    async def _record(self, id_: Id, readable: range) -> Record | None:
        if id_[1] < readable.start or id_ not in self._pending:  # The cache outlasts a trim.
            return None
        (parts,) = await self._topic_access.records([self._pending.message(id_)])
        return parts[0].records[0] if parts else None

    def _deliver(self, id_: Id, request: GroupRequest, *, is_active: bool) -> None:
        if self._was_delivered(id_, request):
            return
        pending, now_ms = self._pending, self._now().wall_ms
        added = 0 if request.ids_only else 1
        deliveries = min(pending.delivery(id_).attempts + added, DELIVERIES_MAX)
        if request.HasField("deliveries"):
            deliveries = request.deliveries
        holder = pending.see(request.holder, now_ms, is_active=is_active)
        at_ms = now_ms - request.idle_ms if request.idle_ms <= now_ms else now_ms
        pending.assign(id_, holder, request.call_id, at_ms, deliveries)
