"""Issues a partition's cleaning orders, and moves its start. Only its leader can do either.

`streamlog/storage/segments/orders` defines the orders. `retention` decides when to issue one, and
`cleaner` carries them out on each replica.

Invariant: once a partition has a history or a tier, its start moves by an order before its Raft log's start
does. Raft ignores a start below that of a replica's own log, so a replica would otherwise keep
deleted records in its history.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Final, cast

from replication.errors import LogCorrupt, NotLeader, OffsetOutOfRange
from replication.group import ReplicatedGroup
from replication.types import Offset, Position
from streamlog.model.errors import Reason, StreamlogError
from streamlog.storage.entry_codec import cleaning_order_draft
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.segments.orders import (
    CleaningOrder,
    Erasure,
    newest_committed_order,
    pending_tier_erasures,
)

UNERASED_KEYS_MAX: Final = 10_000
"""The most record keys of one partition that may wait to be erased in the object store.

Until then, the keys' digests are part of the log's state.
"""


def has_holes(group: ReplicatedGroup) -> bool:
    """Return whether the partition's retained offsets may have gaps, from cleaning or from aborts."""
    log = cast("GroupLog", group.log)
    transaction_table = None if log.needs_install else log.records.transactions
    holes_end_position = max(
        log.orders[-1].rewrite_below if log.orders else 0,
        transaction_table.aborted_end if transaction_table else 0,
    )
    tier = log.orders[-1].tier if log.orders else None
    holes_end_offset = max(
        group.creation.offset_at(Position(holes_end_position)), tier.holes_end if tier else 0
    )
    return holes_end_offset > start_offset(group)


def finished_erasure_position(group: ReplicatedGroup) -> Position:
    """Return the log position of the newest key erasure if this replica has finished it, or else 0."""
    log = cast("GroupLog", group.log)
    position = newest_committed_order(log.orders, group.commit_end).last_erasure
    return position if position and position <= log.records.cleaned_end else Position(0)


def start_offset(group: ReplicatedGroup) -> Offset:
    """Return the first offset that a partition's replica retains."""
    log = cast("GroupLog", group.log)
    if not log.orders:
        return group.creation.offset_at(group.start)
    return log.records.start(group.start, group.commit_end)[0]


class CleaningOrderIssuer:
    """Appends the control entries that make a partition's replicas compact, erase or trim records.

    It makes one change at a time, and each method returns when its change is committed. A method raises
    NotLeader unless this replica is an established leader, and LeadershipLost if the outcome is
    unknown.
    """

    __slots__ = ("_group", "_lock", "_log")

    def __init__(self, group: ReplicatedGroup) -> None:
        self._group = group
        self._log = cast("GroupLog", group.log)
        self._lock = asyncio.Lock()

    async def move_start(self, position: Position, *, is_exact: bool = False) -> None:
        """Delete the partition's records below a committed log position, on all replicas.

        A batch that spans the position is kept whole, unless `is_exact` is set or the partition has a
        history. Deleting part of a batch needs cluster version 9.
        """
        group = self._group
        log = self._log
        offset = group.creation.offset_at(position)
        async with self._lock:
            if log.records.last_cleaning_order.defines_partition_start:
                await self._issue_order_to_move_start(position)
            try:
                await group.move_log_start(position)
            except OffsetOutOfRange:
                if position >= log.start.end:  # Otherwise the cleaner has moved it further.
                    raise
            if is_exact and offset > start_offset(group):
                await self._issue_order_to_move_start(position)

    async def issue_order(
        self, plan_order: Callable[[CleaningOrder], CleaningOrder | None]
    ) -> CleaningOrder | None:
        """Append the cleaning order that the callback `plan_order` returns, and return that order.

        `plan_order` gets a copy of the previous order, with the position of the new entry. If `plan_order` returns
        None, nothing is appended.
        """
        async with self._lock:
            return await self._issue_order_locked(plan_order)

    async def erase_keys(
        self, keys: Sequence[bytes], salt: bytes, *, is_noted: bool = True
    ) -> Position:
        """Order every replica to remove all existing records that have one of these keys.

        There must be 1 to `erasure.KEYS_MAX` keys. `salt` is random bytes for hashing them. Return the
        order's log position, with which `StoredRecords.has_erased` checks the progress. With `is_noted`,
        later cleaning orders repeat that position, so that tables which were built from the topic learn of
        the erasure. That needs cluster version 17.
        """
        erasure = Erasure.from_keys(keys, salt)

        def plan(last_order: CleaningOrder) -> CleaningOrder:
            pending_erasures = (
                pending_order.erasure for pending_order in pending_tier_erasures(self._log.orders)
            )
            pending_key_count = sum(
                len(pending_erasure.digests)
                for pending_erasure in pending_erasures
                if pending_erasure
            )
            if pending_key_count + len(keys) > UNERASED_KEYS_MAX:
                error_message = (
                    f"{pending_key_count} keys still wait to be erased in the object store, and the limit is"
                    f" {UNERASED_KEYS_MAX}; `streamlog doctor` shows whether the store fails"
                )
                raise StreamlogError(Reason.OVERLOADED, error_message, retry_after_ms=1_000)
            last_erasure_position = last_order.position if is_noted else last_order.last_erasure
            return replace(
                last_order,
                rewrite_below=last_order.position,
                erasure=erasure,
                last_erasure=last_erasure_position,
            )

        order = await self.issue_order(plan)
        assert order is not None
        return order.position

    async def _issue_order_to_move_start(self, position: Position) -> None:
        new_start_offset = self._group.creation.offset_at(position)
        data_start = await self._data_end_before(position)
        await self._issue_order_locked(
            lambda last_order: (
                replace(last_order, start=new_start_offset, data_start=data_start)
                if new_start_offset > start_offset(self._group)
                and new_start_offset >= last_order.start
                else None
            )
        )

    async def _issue_order_locked(
        self, plan_order: Callable[[CleaningOrder], CleaningOrder | None]
    ) -> CleaningOrder | None:
        group = self._group
        log = self._log
        term = group.term
        last_order = log.records.last_cleaning_order
        if not last_order.defines_partition_start:
            # So far the Raft log has determined the start. A caller may have left a move behind.
            start = max([group.start, *(start for _, start in log.log_starts)])
            if (offset := group.creation.offset_at(start)) > last_order.start:
                last_order = replace(
                    last_order, start=offset, data_start=await self._data_end_before(start)
                )
        if not group.is_established_leader or group.term != term:
            raise NotLeader(group.creation.group_id, group.term, group.leader)
        if (
            order := plan_order(replace(last_order, position=log.end.end, erasure=None))
        ) is not None:
            clock = log.segment_log.directory.resources.clock
            draft = cleaning_order_draft(group.creation, order, clock.wall_ms())
            await asyncio.shield(group.propose_control(draft).committed)
        return order

    async def _data_end_before(self, position: Position) -> Offset:
        """Return the offset after the last data record below a log position.

        If that cannot be determined, return the offset of the position itself.
        """
        creation = self._group.creation
        if not creation.slot_bits and position >= self._log.start.end:
            try:
                log_state, state_position = await self._log.segment_log.state_at(position)
            except (LogCorrupt, OffsetOutOfRange, OSError):
                pass  # Damage must not prevent the deletion of the damaged records.
            else:
                if state_position == position:
                    return Offset(log_state.data_end)
        return creation.offset_at(position)
