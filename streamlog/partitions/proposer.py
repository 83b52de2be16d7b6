"""Gathers the small batches of a busy partition, and proposes them together (ADR 53).

A proposal costs every replica a step of Raft, a journal frame and a message, however small it is.
So a batch waits for others while the partition is busy anyway:

| uncommitted batches | a new batch is proposed |
|---|---|
| none | at once |
| fewer than `BUSY_BATCHES` | in the next iteration of the event loop |
| `BUSY_BATCHES` or more | when fewer are left |

No timer is involved. Each batch remains an entry of its own, so readers see no difference. A batch
never waits if its idempotent producer has uncommitted ones, because that would shrink its window.

Invariants:
- Batches reach the log in the order in which they were added.
- The waiting batches have at most `WAITING_BYTES_MAX` bytes, and each is of a different producer.
- A batch waits only behind a proposal of the same term, so it is never proposed in a later term.
"""

from __future__ import annotations

import asyncio
from asyncio import Future
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from replication.errors import NotLeader, ReplicationError
from replication.group import Proposal, ReplicatedGroup
from replication.raft.effects import Role
from streamlog.model.batch import HAS_PRODUCER, BatchDraft
from streamlog.model.errors import StreamlogError

BUSY_BATCHES: Final = 2
"""The number of uncommitted batches at which a partition holds back small batches to combine them.

With this value, two producers never wait for each other.
"""
WAITING_BYTES_MAX: Final = 64 << 10
"""The most bytes of batches that wait to be proposed together. A larger proposal would save little."""


@dataclass(slots=True)
class PartitionAppendResult:
    """The result of one append, which may be sent to the producer when `ready` is done.

    If `ready` is None, the result may be sent at once. If `ready` fails, its error is sent instead.
    Several appends may share one future, so never cancel it.
    """

    ready: Future[None] | None
    base_offset: int = 0
    """The offset of the batch's first record.

    If the batch is held back to share a Raft proposal, this is set only when it is proposed.
    """
    append_time_ms: int = -1
    duplicate: bool = False
    error: StreamlogError | None = None
    offsets: Sequence[int] = ()
    """The offset of each record. It is set only if some record ids were duplicates."""
    removed_duplicates: int = 0
    """The number of duplicate records that were removed from a stored batch."""


@dataclass(slots=True)
class _NextProposal:
    """The small batches that are being collected, to be proposed to Raft together."""

    ready: Future[None]
    drafts: list[BatchDraft] = field(default_factory=list)
    appends: list[PartitionAppendResult] = field(default_factory=list)
    producers: dict[int, None] = field(default_factory=dict)
    size_bytes: int = 0


class Proposer:
    """Proposes one partition's checked batches to Raft, and combines small ones into one proposal."""

    __slots__ = ("_group", "_next_proposal", "_uncommitted_by_producer", "_uncommitted_count")

    def __init__(self, group: ReplicatedGroup) -> None:
        self._group = group
        self._next_proposal: _NextProposal | None = None
        self._uncommitted_count = 0
        """The number of batches that were proposed to Raft and are not committed yet, of all producers."""
        self._uncommitted_by_producer: dict[int, int] = {}

    def uncommitted_batches(self, producer_id: int) -> int:
        """Return how many batches of this producer are in the log and not committed."""
        return self._uncommitted_by_producer.get(producer_id, 0)

    def add(self, draft: BatchDraft, *, may_wait: bool) -> PartitionAppendResult:
        """Propose a batch to Raft now or, with `may_wait`, possibly a little later with other batches.

        For a batch of an idempotent producer, call `flush_producer` first. Raises what
        `ReplicatedGroup.propose` raises, in which case nothing was appended. If the batch is proposed
        later, `PartitionAppendResult.ready` fails with that error instead.
        """
        size_bytes = draft.size_bytes
        has_producer = draft.format_and_flags & HAS_PRODUCER
        next_proposal = self._next_proposal
        is_pipelined = has_producer and draft.producer_id in self._uncommitted_by_producer
        must_propose_alone = not may_wait or is_pipelined or size_bytes > WAITING_BYTES_MAX
        if next_proposal is not None and (
            must_propose_alone or next_proposal.size_bytes + size_bytes > WAITING_BYTES_MAX
        ):
            self.flush()
            next_proposal = None
        if next_proposal is None:
            if must_propose_alone or not self._uncommitted_count:
                proposal = self._propose((draft,), (draft.producer_id,) if has_producer else ())
                return PartitionAppendResult(
                    proposal.committed, self._group.creation.offset_at(proposal.base)
                )
            loop = asyncio.get_running_loop()
            next_proposal = self._next_proposal = _NextProposal(loop.create_future())
            if self._uncommitted_count < BUSY_BATCHES:
                loop.call_soon(self._flush_if_due)
        append_result = PartitionAppendResult(next_proposal.ready)
        next_proposal.drafts.append(draft)
        next_proposal.appends.append(append_result)
        next_proposal.size_bytes += size_bytes
        if has_producer:
            next_proposal.producers[draft.producer_id] = None
        return append_result

    def flush_producer(self, producer_id: int) -> None:
        """Propose the collected batches now, if one of them is from this producer.

        The sequence check of the producer's next batch then finds the earlier batch in the log.
        """
        if self._next_proposal is not None and producer_id in self._next_proposal.producers:
            self.flush()

    def flush(self) -> None:
        """Propose the collected batches to Raft now. If Raft refuses the proposal, they all fail."""
        next_proposal = self._next_proposal
        self._next_proposal = None
        if next_proposal is None:
            return
        try:
            proposal = self._propose(
                next_proposal.drafts, tuple(next_proposal.producers), next_proposal.ready
            )
        except ReplicationError as refusal:
            next_proposal.ready.set_exception(refusal)
            return
        offset: int = self._group.creation.offset_at(proposal.base)
        for append_result, draft in zip(next_proposal.appends, next_proposal.drafts, strict=True):
            append_result.base_offset = offset
            offset += draft.last_offset_delta + 1

    def _flush_if_due(self) -> None:
        if self._uncommitted_count < BUSY_BATCHES:
            self.flush()

    def _propose(
        self,
        drafts: Sequence[BatchDraft],
        producer_ids: Sequence[int],
        ready_future: Future[None] | None = None,
    ) -> Proposal:
        group = self._group
        uncommitted_by_producer = self._uncommitted_by_producer
        if group.role is not Role.LEADER:
            raise NotLeader(group.creation.group_id, group.term, group.leader)
        proposal = group.propose(*drafts)
        self._uncommitted_count += len(drafts)
        for producer_id in producer_ids:
            uncommitted_by_producer[producer_id] = uncommitted_by_producer.get(producer_id, 0) + 1
        proposal.committed.add_done_callback(
            partial(self._on_proposal_ended, len(drafts), producer_ids, ready_future)
        )
        return proposal

    def _on_proposal_ended(
        self,
        batch_count: int,
        producer_ids: Sequence[int],
        ready_future: Future[None] | None,
        commit_future: Future[None],
    ) -> None:
        self._uncommitted_count -= batch_count
        uncommitted_by_producer = self._uncommitted_by_producer
        for producer_id in producer_ids:
            if remaining_count := uncommitted_by_producer.pop(producer_id) - 1:
                uncommitted_by_producer[producer_id] = remaining_count
        failure = commit_future.exception()
        if ready_future is not None:
            if failure is None:
                ready_future.set_result(None)
            else:
                ready_future.set_exception(failure)
        if self._next_proposal is not None:
            self._flush_if_due()
