"""One partition's replica on this node: the one door to its log, for every protocol.

| what | how |
|---|---|
| append | `append`: judged and proposed at once; the answer is due when it is committed |
| read | `read_nowait`, `read`: stored batches from an offset up to `readable_end` |
| wait for more | `watch` |
| find | `first_offset`, `last_offset`, `offset_for_timestamp`, `newest_record`, `record_at` |
| bounds without control entries | `data_start`, `data_end` |
| delete what is old | `trim` |

An append is judged (leadership, duplicates, condition, the producer's window) and proposed in one
go, without waiting: what is judged is the log as it stands, committed or not. What was judged may
be told to the client only when everything it was judged on is committed in the leader's term;
therefore each answer, refusals included, comes with a future to wait for.

Batches leave as they are stored, control batches among them, which readers step over; whoever counts
records counts those of users (`Run.records`).

Invariants:
- The duplicate check goes before the condition: a retry of a conditional append that was stored
  is a success, not a failed condition.
- At most `UNCOMMITTED_BATCHES_PER_PRODUCER` batches of an idempotent producer are uncommitted:
  the window by which a retry is recognised holds as many, so none can fall out of it untold.
- Producer state is a function of the log's prefix and lives with the log
  (`storage/segments/log_state.py`); nothing of it is kept here, so truncation needs no undo in the
  broker.
"""

from __future__ import annotations

import asyncio
import heapq
from asyncio import Future
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol, cast

from replication.errors import LeadershipLost, LogCorrupt, NotLeader, OffsetOutOfRange
from replication.group import Proposal, ReplicatedGroup
from replication.log import ReplicaLog
from replication.raft.effects import Role
from replication.types import Membership, NodeId, Offset, Term
from streamlog.model.batch import FORMAT_VERSION, VERSION_AT, BatchDraft, read_place, users_records
from streamlog.model.errors import Reason, StreamlogError
from streamlog.storage.segments.log_state import Duplicate, Fresh
from streamlog.storage.segments.retention import RetentionPolicy
from streamlog.storage.validation import TIMESTAMP_MS_MAX

UNCOMMITTED_BATCHES_PER_PRODUCER = 5
BARRIER_TIMEOUT_S = 5.0
"""Longest wait for a majority to confirm who leads."""


class PartitionLog(ReplicaLog, Protocol):
    """What a partition's log offers on top of what replication needs."""

    @property
    def size_bytes(self) -> int:
        """Bytes of all its segments."""
        ...

    @property
    def segment_count(self) -> int:
        """Segment files."""
        ...

    async def retained_from(self, policy: RetentionPolicy, now_ms: int) -> Offset:
        """The offset from which on the policy keeps the log."""
        ...

    @property
    def data_end(self) -> int:
        """Offset after the last data record, control entries not counted."""
        ...

    def data_end_before_nowait(self, offset: Offset) -> int | None:
        """`data_end` of the prefix up to a batch boundary; None when memory does not say."""
        ...

    async def data_end_before(self, offset: Offset) -> int:
        """The same from the files. Raises LogCorrupt, OffsetOutOfRange, OSError."""
        ...

    def check_sequence(
        self, producer_id: int, epoch: int, base_sequence: int, count: int
    ) -> Fresh | Duplicate:
        """Judge a batch of an idempotent producer. Raises StreamlogError."""
        ...

    async def offset_for_timestamp(
        self, timestamp_ms: int, start: Offset
    ) -> tuple[Offset, int] | None:
        """First offset from `start` on, where a batch begins, whose timestamp is at or after, with
        it; None when all are before."""
        ...

    async def record_at(self, offset: Offset, end: Offset) -> tuple[Offset, int] | None:
        """First record of [offset, end) and its timestamp; None when there is none."""
        ...


@dataclass(slots=True)
class Append:
    """What became of one append, to be told when `ready` is done.

    `ready` None: tell it at once. When `ready` fails, that error is told instead.
    """

    ready: Future[None] | None
    base_offset: int = 0
    append_time_ms: int = -1
    duplicate: bool = False
    error: StreamlogError | None = None
    offsets: Sequence[int] = ()
    """Of each record, when ids were repeated."""
    left_out: int = 0
    """Repeated records of a batch whose others were stored."""


class Run(NamedTuple):
    """Consecutive batches of a log."""

    frames: bytes
    """As they are stored."""
    next_offset: Offset
    """Exclusive end of the last one."""
    records: int
    """Of users."""
    is_native: bool
    """None of the batches is in Kafka's format."""

    @classmethod
    def of(cls, frames: bytes) -> Run:
        """At least one batch, each whole."""
        position = end = records = 0
        is_native = True
        while position < len(frames):
            length, _, end = read_place(frames, position)
            records += users_records(frames, position)
            is_native &= frames[position + VERSION_AT] == FORMAT_VERSION
            position += length
        return cls(frames, Offset(end), records, is_native)


Watcher = Callable[["Partition"], None]
"""Called, at once and without waiting, when the commit moved or readers may have to leave."""


class Partition:
    """A GroupObserver of one partition's group, with the rules of appending."""

    def __init__(self, group: ReplicatedGroup) -> None:
        self.group = group
        self.log = cast("PartitionLog", group.log)
        self.topic_id = group.creation.topic_id
        self.number = group.creation.partition
        self.removed = False
        self._watchers: dict[Watcher, None] = {}
        self._uncommitted: dict[int, int] = {}
        self._waiters: list[tuple[int, int, Future[None]]] = []
        self._waiter_count = 0
        self._data_start = (Offset(0), Offset(0))
        """A start of the log, and what `data_start` is with it."""
        group.add_observer(self)

    # Appending.

    def append(
        self, draft: BatchDraft, *, expected_end_offset: int | None, append_time_ms: int | None
    ) -> Append:
        """Judge the batch and, if it is to be stored, propose it. Never waits.

        Raises what `ReplicatedGroup.propose` raises; nothing was appended then.
        """
        group = self.group
        if group.role is not Role.LEADER:
            raise NotLeader(group.creation.group_id, group.term, group.leader)
        try:
            if draft.has_producer:
                seen = self.log.check_sequence(
                    draft.producer_id, draft.producer_epoch, draft.base_sequence, draft.span
                )
                if isinstance(seen, Duplicate):
                    return Append(
                        self.when_committed(seen.last_offset + 1),
                        base_offset=seen.base_offset,
                        duplicate=True,
                    )
            if expected_end_offset is not None and expected_end_offset != self.log.data_end:
                raise StreamlogError(
                    Reason.CONDITION_FAILED,
                    f"expected end offset {expected_end_offset}, but partition {self.number} "
                    f"ends at {self.log.data_end}",
                    {"end_offset": str(self.log.data_end)},
                )
        except StreamlogError as refusal:
            return Append(self.when_committed(self.log.end.end), error=refusal)
        if draft.has_producer:
            self._check_window(draft.producer_id)
        if append_time_ms is not None:
            draft = draft.stamped(append_time_ms)
        proposal = group.propose(draft)
        if draft.has_producer:
            self._count_uncommitted(draft.producer_id, proposal)
        return Append(
            proposal.committed,
            base_offset=proposal.base,
            append_time_ms=-1 if append_time_ms is None else append_time_ms,
        )

    def _check_window(self, producer_id: int) -> None:
        uncommitted = self._uncommitted.get(producer_id, 0)
        if uncommitted >= UNCOMMITTED_BATCHES_PER_PRODUCER:
            raise StreamlogError(
                Reason.TOO_MANY_INFLIGHT,
                f"producer {producer_id} has {uncommitted} uncommitted batches on partition "
                f"{self.number}, at most {UNCOMMITTED_BATCHES_PER_PRODUCER} are allowed",
                retry_after_ms=10,
            )

    def _count_uncommitted(self, producer_id: int, proposal: Proposal) -> None:
        self._uncommitted[producer_id] = self._uncommitted.get(producer_id, 0) + 1

        def settled(_: Future[None]) -> None:
            left = self._uncommitted[producer_id] - 1
            if left:
                self._uncommitted[producer_id] = left
            else:
                del self._uncommitted[producer_id]

        proposal.committed.add_done_callback(settled)

    def when_committed(self, end: int) -> Future[None] | None:
        """Done when [0, end) is committed and the leader's term is established."""
        if self.group.established and end <= self.group.commit_end:
            return None
        waiter: Future[None] = asyncio.get_running_loop().create_future()
        self._waiter_count += 1
        heapq.heappush(self._waiters, (end, self._waiter_count, waiter))
        return waiter

    def _release_waiters(self) -> None:
        while self._waiters and self.group.established:
            end, _, waiter = self._waiters[0]
            if end > self.group.commit_end:
                return
            heapq.heappop(self._waiters)
            if not waiter.done():
                waiter.set_result(None)

    def _fail_waiters(self, term: Term) -> None:
        for _, _, waiter in self._waiters:
            if not waiter.done():
                waiter.set_exception(LeadershipLost(self.group.creation.group_id, term))
        self._waiters.clear()

    # Reading.

    @property
    def leads(self) -> bool:
        """Readers and writers are served here."""
        return not self.removed and self.group.role is Role.LEADER

    @property
    def start(self) -> Offset:
        """First offset that is kept."""
        return self.group.start

    @property
    def readable_end(self) -> Offset:
        """Exclusive end of what readers may have: the high watermark. Transactions will make it
        depend on the reader's isolation level."""
        return self.group.commit_end

    def has_more(self, offset: Offset) -> bool:
        """There is something to read at the offset. Raises OffsetOutOfRange.

        Beyond the readable end it may be a leader that does not know yet how far the log is committed.
        """
        end = self.readable_end
        beyond = self.group.established and offset > self.log.end.end
        if offset < self.start or beyond:
            raise OffsetOutOfRange(offset, self.start, end)
        return offset < end

    def read_nowait(self, offset: Offset, max_bytes: int) -> bytes | None:
        """Whole batches from the one that has the offset on, at least one, as far as they are in
        memory and readable; None: they must be `read`."""
        return self.log.read_nowait(offset, self.readable_end, max_bytes)

    async def read(self, offset: Offset, max_bytes: int) -> bytes:
        """As `read_nowait`, from disk if need be. Raises LogCorrupt, OffsetOutOfRange."""
        return await self.log.read(offset, self.readable_end, max_bytes)

    @property
    def data_end(self) -> Offset:
        """The readable end, without the control entries behind the last record."""
        end = self.log.data_end_before_nowait(self.readable_end)
        return self.readable_end if end is None else Offset(end)

    async def data_start(self) -> Offset:
        """The offset behind the last deleted record: a reader that stands there has missed only control
        entries. Raises OFFSET_NOT_AVAILABLE."""
        while (start := self.first_offset() if self.leads else self.start) != self._data_start[0]:
            try:
                self._data_start = start, Offset(await self.log.data_end_before(start))
            except (LogCorrupt, OffsetOutOfRange, OSError):
                self._data_start = start, start  # Damage in what is deleted must stop no reader.
        return self._data_start[1]

    # Looking up. What is told was true at some moment after the call began, unless said otherwise.

    def first_offset(self) -> Offset:
        """Where the log begins. Raises OFFSET_NOT_AVAILABLE."""
        self._check_established()  # before, it may not have heard of the last trim
        return self.start

    async def last_offset(self) -> Offset:
        """The readable end, confirmed by a majority. Raises OFFSET_NOT_AVAILABLE, TimeoutError."""
        self._check_established()
        async with asyncio.timeout(BARRIER_TIMEOUT_S):
            return await self.group.read_barrier()

    async def offset_for_timestamp(self, timestamp_ms: int) -> tuple[Offset, int | None]:
        """First offset, where a batch begins, whose timestamp is at or after, with it; the end and
        None when all are before. Raises as `last_offset`."""
        end = await self.last_offset()
        found = await self.log.offset_for_timestamp(timestamp_ms, self.start)
        return (end, None) if found is None or found[0] >= end else found

    async def newest_record(self) -> tuple[Offset, int] | None:
        """The first record with the largest timestamp from 0 on, and that timestamp. By bisection:
        what the indexes know may be of deleted or uncommitted records. Raises as `last_offset`."""
        end = await self.last_offset()
        newest, low_ms, high_ms = None, 0, TIMESTAMP_MS_MAX
        while low_ms <= high_ms:
            middle_ms = (low_ms + high_ms) // 2
            found = await self.log.offset_for_timestamp(middle_ms, self.start)
            if found is None or found[0] >= end:
                high_ms = middle_ms - 1
            else:
                newest, low_ms = found, found[1] + 1
            await asyncio.sleep(0)
        return newest

    async def record_at(self, offset: Offset) -> tuple[Offset, int] | None:
        """The first record from the offset on, and its timestamp; None: there is none.

        Others are not asked: a lag that is a moment old does no harm, and many are looked up. Raises
        OFFSET_NOT_AVAILABLE.
        """
        self._check_established()
        at, end = max(offset, self.start), self.readable_end
        return await self.log.record_at(at, end) if at < end else None

    def _check_established(self) -> None:
        if not self.group.established:
            raise StreamlogError(
                Reason.OFFSET_NOT_AVAILABLE,
                "a new leader does not know yet how far the log is committed",
                retry_after_ms=20,
            )

    # Deleting.

    async def trim(self, before: Offset) -> Offset:
        """Delete what is below an offset, on all replicas; the log's start afterwards. Raises
        OffsetOutOfRange above the readable end."""
        await self.last_offset()  # the bound of what may be asked for, as of now
        await self.group.move_log_start(before)
        return self.start

    # Watching.

    def watch(self, watcher: Watcher) -> None:
        """Call `watcher` from now on."""
        self._watchers[watcher] = None

    def unwatch(self, watcher: Watcher) -> None:
        """No more."""
        self._watchers.pop(watcher, None)

    def close(self) -> None:
        """The replica left this node."""
        self.removed = True
        self._fail_waiters(self.group.term)
        self.notify()

    @property
    def is_watched(self) -> bool:
        """Somebody waits for more."""
        return bool(self._watchers)

    def notify(self) -> None:
        """Call the watchers."""
        for watcher in tuple(self._watchers):
            watcher(self)

    # GroupObserver.

    def role_changed(self, role: Role, term: Term, leader: NodeId | None) -> None:
        """Nobody who waits for this node's leadership waits on when it is gone."""
        del leader
        if role is not Role.LEADER:
            self._fail_waiters(term)
        self.notify()

    def leadership_established(self, term: Term) -> None:
        """Refusals judged on earlier terms' entries may be told now."""
        del term
        self._release_waiters()
        self.notify()

    def committed(self, end: Offset) -> None:
        """Readers may have `[.., end)` now."""
        del end
        if self._waiters:
            self._release_waiters()
        if self._watchers:
            self.notify()

    def log_replaced(self) -> None:
        """After a forced recovery it may be another below the same start."""
        self._data_start = (Offset(0), Offset(0))

    def membership_changed(self, membership: Membership, committed: bool) -> None:
        """Of no concern to readers and writers."""
