"""Lists a Redis consumer group's pending entries, and redelivers them to the same or another consumer."""

from __future__ import annotations

from collections.abc import Callable
from itertools import islice
from typing import Final

from streamlog.queues.core.dispatcher import ClockReading
from streamlog.queues.core.pending import ANY_HOLDER, PendingEntryList, PendingId
from streamlog.queues.stream_groups.pages import EntryPage, id_from_proto, id_to_proto
from streamlog.queues.topic_access import TopicAccess
from streamlog.queues.v1.stream_groups_pb2 import GroupRequest, GroupResponse
from streamlog.v1.record_pb2 import Record

SCANNED_PER_CLAIM: Final = 10
"""As in Redis, a scan looks at this many pending entries for each one that it may claim."""
SCANNED_MAX: Final = 5_000
"""The most pending entries that one call looks at."""
DELIVERIES_MAX: Final = (1 << 32) - 1


class PendingEntryRequests:
    """Lists, redelivers and claims the pending entries of one Redis consumer group.

    The caller commits the resulting changes. Other requests can run while a record is being read, so
    each entry is checked again after the read.
    """

    def __init__(
        self, pending: PendingEntryList, topic_access: TopicAccess, now: Callable[[], ClockReading]
    ) -> None:
        self._pending_entries = pending
        self._topic_access = topic_access
        self._now = now

    def list_entries(self, request: GroupRequest) -> GroupResponse:
        """Return the entries in a range of ids, without their records."""
        pending_entries = self._pending_entries
        page = EntryPage(request.count)
        consumer_id = ANY_HOLDER
        if request.HasField("holder"):
            if request.holder not in pending_entries.holders:
                return page.response
            consumer_id = pending_entries.holders[request.holder].id
        ids = pending_entries.ids(
            consumer_id, id_from_proto(request.first), id_from_proto(request.last)
        )
        for scanned_count, entry_id in enumerate(ids):
            if not page.room or scanned_count == SCANNED_MAX:
                page.response.is_full |= page.room > 0
                page.response.next.CopyFrom(id_to_proto(entry_id))
                break
            if (idle_ms := self._idle_ms(entry_id)) >= request.idle_ms_min:
                entry = page.add(entry_id)
                delivery = pending_entries.delivery(entry_id)
                entry.holder = pending_entries.consumer_names[delivery.holder]
                entry.idle_ms = idle_ms
                entry.deliveries = delivery.attempts
        return page.response

    async def reread(self, request: GroupRequest, readable_offsets: range) -> GroupResponse:
        """Deliver the requesting Redis consumer's own pending entries again, as XREADGROUP with an id does.

        An entry whose record was deleted is returned without a record, and stays pending.
        """
        pending_entries = self._pending_entries
        page = EntryPage(request.count)
        consumer_id = pending_entries.holders[request.holder].id
        for entry_id in list(
            islice(pending_entries.ids(consumer_id, id_from_proto(request.first)), page.room + 1)
        ):
            if not page.room:
                page.response.next.CopyFrom(id_to_proto(entry_id))
                break
            record = await self._read_record(entry_id, readable_offsets)
            if (
                entry_id in pending_entries
                and pending_entries.consumer_names[pending_entries.delivery(entry_id).holder]
                == request.holder
            ):
                page.add(entry_id, record)
                if record is not None:
                    self._redeliver(entry_id, request, is_active=False)
        return page.response

    async def claim(self, request: GroupRequest, readable_offsets: range) -> GroupResponse:
        """Give idle entries to the requesting consumer.

        Entries with deleted records stop being pending.
        """
        pending_entries = self._pending_entries
        page = EntryPage(request.count)
        scan_limit = SCANNED_PER_CLAIM * page.room
        candidate_ids = islice(
            pending_entries.ids(first=id_from_proto(request.first)), scan_limit + 1
        )
        for entry_id in list(map(id_from_proto, request.ids) if request.ids else candidate_ids):
            if not page.room or page.response.count == scan_limit:
                page.response.next.CopyFrom(id_to_proto(entry_id))
                break
            page.response.count += 1
            if entry_id[1] >= readable_offsets.start and not self._may_claim(entry_id, request):
                continue
            if (record := await self._read_record(entry_id, readable_offsets)) is None:
                if pending_entries.close(entry_id, "deleted"):
                    page.add_deleted(entry_id)
            elif self._may_claim(entry_id, request):
                self._redeliver(entry_id, request, is_active=True)
                page.add(entry_id, None if request.ids_only else record)
        return page.response

    def _may_claim(self, id_: PendingId, request: GroupRequest) -> bool:
        return id_ in self._pending_entries and (
            self._idle_ms(id_) >= request.idle_ms_min or self._was_delivered_by_call(id_, request)
        )

    def _was_delivered_by_call(self, id_: PendingId, request: GroupRequest) -> bool:
        return request.is_repeated and self._pending_entries.delivery(id_).lease == request.call_id

    def _idle_ms(self, id_: PendingId) -> int:
        return max(0, self._now().wall_ms - self._pending_entries.delivery(id_).until_ms)

    async def _read_record(self, entry_id: PendingId, readable_offsets: range) -> Record | None:
        if (
            entry_id[1] < readable_offsets.start or entry_id not in self._pending_entries
        ):  # The cache outlasts a trim.
            return None
        (record_runs,) = await self._topic_access.read_records(
            [self._pending_entries.message(entry_id)]
        )
        return record_runs[0].records[0] if record_runs else None

    def _redeliver(self, entry_id: PendingId, request: GroupRequest, *, is_active: bool) -> None:
        if self._was_delivered_by_call(entry_id, request):
            return
        pending_entries = self._pending_entries
        now_ms = self._now().wall_ms
        attempt_increment = 0 if request.ids_only else 1
        delivery_count = min(
            pending_entries.delivery(entry_id).attempts + attempt_increment, DELIVERIES_MAX
        )
        if request.HasField("deliveries"):
            delivery_count = request.deliveries
        consumer_id = pending_entries.touch_consumer(request.holder, now_ms, is_active=is_active)
        delivered_at_ms = now_ms - request.idle_ms if request.idle_ms <= now_ms else now_ms
        pending_entries.redeliver(
            entry_id, consumer_id, request.call_id, delivered_at_ms, delivery_count
        )
