"""Decides the commands that commit offsets as a part of a transaction.

Such offsets are *staged*: they are checked and stored like a commit, but count only when the
transaction's marker arrives. Until then, a reader that needs exact results must wait for them.

Invariant: of the offsets that count for a partition, the one that arrived last stays, as in Kafka. An
offset that comes to count therefore removes those that were staged before it.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from math import inf

from consumer_groups.commands import CommitOffsets, ResolveStagedOffsets, StageOffsets
from consumer_groups.coordinator.checks import (
    check_group_name,
    check_partitions_exist,
    validate_and_sort_offsets,
)
from consumer_groups.coordinator.classic_checks import require_current_generation
from consumer_groups.coordinator.draft import GroupDecisionDraft
from consumer_groups.coordinator.offsets import check_committed_offset_limit, decide_commit
from consumer_groups.coordinator.state import CoordinatorState, Group
from consumer_groups.coordinator.topics import check_catalog_not_stale
from consumer_groups.errors import GroupError, GroupErrorReason
from consumer_groups.limits import STAGED_OFFSETS_MAX
from consumer_groups.records import (
    OffsetsCommitted,
    OffsetsStaged,
    Record,
    StagedOffsets,
    StagingEnded,
)
from consumer_groups.responses import OffsetsStored, Response
from consumer_groups.types import Epoch, TopicPartition


def decide_stage_offsets(
    state: CoordinatorState, command: StageOffsets
) -> tuple[list[Record], OffsetsStored]:
    """Validate offsets that a transaction commits, and return the records that store them as pending.

    The member is checked as in an ordinary commit, but may do this during a rebalance. As in Kafka, a
    request that names no member is accepted even if the group has members.

    Raises the errors of `decide_commit`, `decide_classic_commit` and `decide_non_member_commit`.
    """
    name, member_id, _, epoch = caller = command.caller
    check_group_name(name)
    offsets = validate_and_sort_offsets(command.offsets)
    draft = GroupDecisionDraft.for_new_or_existing_group(
        state, name, command.now_ms, command.catalog, command.user
    )
    if draft.group.protocol_type and (member_id or epoch >= 0):
        require_current_generation(state, caller)
    elif member_id or epoch >= 0:
        decide_commit(state, CommitOffsets(name, member_id, Epoch(epoch), offsets, command.now_ms))
    check_catalog_not_stale(draft.group, command.catalog)
    check_partitions_exist([partition for partition, *_ in offsets], command.catalog)
    newest = {each.partition: each for each in offsets}
    rank = 1 + max((max(each.ranks, default=0) for each in draft.group.staged), default=0)
    ranks = dict.fromkeys(newest, rank)
    if (
        before := _staged_offsets_of_producer(draft.group, command.producer_id)
    ) and before.serial == command.serial:
        newest = {each.partition: each for each in before.offsets} | newest
        ranks = _arrival_order_by_partition(before) | ranks
    merged = tuple(sorted(newest.values()))
    check_committed_offset_limit(state, draft.group, merged)
    others = sum(len(each.offsets) for each in draft.group.staged if each is not before)
    if others + len(merged) > STAGED_OFFSETS_MAX:
        raise GroupError(
            GroupErrorReason.TOO_MANY_COMMITS,
            f"group {name} would have {others + len(merged)} offsets in open transactions, and at"
            f" most {STAGED_OFFSETS_MAX} are allowed",
            {"value": str(others + len(merged)), "maximum": str(STAGED_OFFSETS_MAX)},
        )
    staged = StagedOffsets(
        command.producer_id,
        command.serial,
        merged,
        command.catalog.version,
        command.transactional_id,
        command.now_ms,
        tuple(ranks[each.partition] for each in merged),
    )
    draft.emit(OffsetsStaged(name, staged))
    return draft.records, OffsetsStored(name, len(offsets))


def decide_resolve_staged_offsets(
    state: CoordinatorState, command: ResolveStagedOffsets
) -> tuple[list[Record], OffsetsStored]:
    """Return the records that commit or discard the pending offsets of a finished transaction.

    The response counts the offsets that were pending, which may be none.
    """
    group = state.groups.get(command.group)
    staged = None if group is None else _staged_offsets_of_producer(group, command.producer_id)
    if group is None or staged is None or staged.serial > command.serial:
        return [], OffsetsStored(command.group, 0)
    records: list[Record] = [StagingEnded(command.group, command.producer_id)]
    if command.commit and staged.serial == command.serial:
        records.append(
            OffsetsCommitted(command.group, command.now_ms, staged.offsets, staged.catalog_version)
        )
        records += _drop_superseded_staged_offsets(group, _arrival_order_by_partition(staged))
    return records, OffsetsStored(command.group, len(staged.offsets))


def supersede_staged_offsets(
    state: CoordinatorState, decided: tuple[Sequence[Record], Response]
) -> tuple[Sequence[Record], Response]:
    """Extend the records of ordinary offset commits, so that they override open transactions.

    The added records remove the transactions' pending offsets for the same partitions.
    """
    records, response = decided
    for record in decided[0]:
        group = state.groups.get(record.group)
        if group is not None and group.staged and isinstance(record, OffsetsCommitted):
            ranks = {each.partition: inf for each in record.offsets}
            records = [*records, *_drop_superseded_staged_offsets(group, ranks)]
    return records, response


def _drop_superseded_staged_offsets(
    group: Group, ranks: Mapping[TopicPartition, float]
) -> Iterator[Record]:
    """Yield records that remove pending transactional offsets that arrived before a committed one.

    A rank is an offset's place in the order of arrival. `ranks` has the committed rank by partition.
    """
    for staged in group.staged:
        kept = {
            p: rank
            for p, rank in _arrival_order_by_partition(staged).items()
            if rank >= ranks.get(p, 0)
        }
        if not kept:
            yield StagingEnded(group.name, staged.producer_id)
        elif len(kept) < len(staged.offsets):
            offsets = tuple(each for each in staged.offsets if each.partition in kept)
            yield OffsetsStaged(
                group.name, replace(staged, offsets=offsets, ranks=tuple(kept.values()))
            )


def _arrival_order_by_partition(staged: StagedOffsets) -> dict[TopicPartition, int]:
    ranks = staged.ranks or (0,) * len(staged.offsets)
    return {each.partition: rank for each, rank in zip(staged.offsets, ranks, strict=True)}


def _staged_offsets_of_producer(group: Group, producer_id: int) -> StagedOffsets | None:
    return next((each for each in group.staged if each.producer_id == producer_id), None)
