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
    group_name, member_id, _, epoch = caller = command.caller
    check_group_name(group_name)
    offsets = validate_and_sort_offsets(command.offsets)
    draft = GroupDecisionDraft.for_new_or_existing_group(
        state, group_name, command.now_ms, command.catalog, command.user
    )
    if draft.group.protocol_type and (member_id or epoch >= 0):
        require_current_generation(state, caller)
    elif member_id or epoch >= 0:
        decide_commit(
            state, CommitOffsets(group_name, member_id, Epoch(epoch), offsets, command.now_ms)
        )
    check_catalog_not_stale(draft.group, command.catalog)
    check_partitions_exist([partition for partition, *_ in offsets], command.catalog)
    latest_offsets = {offset.partition: offset for offset in offsets}
    arrival_rank = 1 + max(
        (max(staged_offsets.ranks, default=0) for staged_offsets in draft.group.staged), default=0
    )
    arrival_ranks_by_partition = dict.fromkeys(latest_offsets, arrival_rank)
    if (
        previously_staged := _staged_offsets_of_producer(draft.group, command.producer_id)
    ) and previously_staged.serial == command.serial:
        latest_offsets = {
            offset.partition: offset for offset in previously_staged.offsets
        } | latest_offsets
        arrival_ranks_by_partition = (
            _arrival_order_by_partition(previously_staged) | arrival_ranks_by_partition
        )
    merged_offsets = tuple(sorted(latest_offsets.values()))
    check_committed_offset_limit(state, draft.group, merged_offsets)
    other_offset_count = sum(
        len(staged_offsets.offsets)
        for staged_offsets in draft.group.staged
        if staged_offsets is not previously_staged
    )
    if other_offset_count + len(merged_offsets) > STAGED_OFFSETS_MAX:
        raise GroupError(
            GroupErrorReason.TOO_MANY_COMMITS,
            f"group {group_name} would have {other_offset_count + len(merged_offsets)} offsets in open transactions, and at"
            f" most {STAGED_OFFSETS_MAX} are allowed",
            {
                "value": str(other_offset_count + len(merged_offsets)),
                "maximum": str(STAGED_OFFSETS_MAX),
            },
        )
    new_staged_offsets = StagedOffsets(
        command.producer_id,
        command.serial,
        merged_offsets,
        command.catalog.version,
        command.transactional_id,
        command.now_ms,
        tuple(arrival_ranks_by_partition[offset.partition] for offset in merged_offsets),
    )
    draft.emit(OffsetsStaged(group_name, new_staged_offsets))
    return draft.records, OffsetsStored(group_name, len(offsets))


def decide_resolve_staged_offsets(
    state: CoordinatorState, command: ResolveStagedOffsets
) -> tuple[list[Record], OffsetsStored]:
    """Return the records that commit or discard the pending offsets of a finished transaction.

    The response counts the offsets that were pending, which may be none.
    """
    group = state.groups.get(command.group)
    staged_offsets = (
        None if group is None else _staged_offsets_of_producer(group, command.producer_id)
    )
    if group is None or staged_offsets is None or staged_offsets.serial > command.serial:
        return [], OffsetsStored(command.group, 0)
    records: list[Record] = [StagingEnded(command.group, command.producer_id)]
    if command.commit and staged_offsets.serial == command.serial:
        records.append(
            OffsetsCommitted(
                command.group,
                command.now_ms,
                staged_offsets.offsets,
                staged_offsets.catalog_version,
            )
        )
        records += _drop_superseded_staged_offsets(
            group, _arrival_order_by_partition(staged_offsets)
        )
    return records, OffsetsStored(command.group, len(staged_offsets.offsets))


def supersede_staged_offsets(
    state: CoordinatorState, decision: tuple[Sequence[Record], Response]
) -> tuple[Sequence[Record], Response]:
    """Extend the records of ordinary offset commits, so that they override open transactions.

    The added records remove the transactions' pending offsets for the same partitions.
    """
    records, response = decision
    for record in decision[0]:
        group = state.groups.get(record.group)
        if group is not None and group.staged and isinstance(record, OffsetsCommitted):
            arrival_ranks_by_partition = {offset.partition: inf for offset in record.offsets}
            records = [
                *records,
                *_drop_superseded_staged_offsets(group, arrival_ranks_by_partition),
            ]
    return records, response


def _drop_superseded_staged_offsets(
    group: Group, committed_ranks_by_partition: Mapping[TopicPartition, float]
) -> Iterator[Record]:
    """Yield records that remove the pending offsets of transactions that a later commit overrides.

    Each pending offset has a rank, which is its place in the order of arrival. `committed_ranks_by_partition` has, by
    partition, the rank of the offset that was just committed. Pending offsets with a lower rank are
    removed.
    """
    for staged_offsets in group.staged:
        remaining_ranks = {
            partition: arrival_rank
            for partition, arrival_rank in _arrival_order_by_partition(staged_offsets).items()
            if arrival_rank >= committed_ranks_by_partition.get(partition, 0)
        }
        if not remaining_ranks:
            yield StagingEnded(group.name, staged_offsets.producer_id)
        elif len(remaining_ranks) < len(staged_offsets.offsets):
            offsets = tuple(
                offset for offset in staged_offsets.offsets if offset.partition in remaining_ranks
            )
            yield OffsetsStaged(
                group.name,
                replace(staged_offsets, offsets=offsets, ranks=tuple(remaining_ranks.values())),
            )


def _arrival_order_by_partition(staged_offsets: StagedOffsets) -> dict[TopicPartition, int]:
    arrival_ranks = staged_offsets.ranks or (0,) * len(staged_offsets.offsets)
    return {
        offset.partition: arrival_rank
        for offset, arrival_rank in zip(staged_offsets.offsets, arrival_ranks, strict=True)
    }


def _staged_offsets_of_producer(group: Group, producer_id: int) -> StagedOffsets | None:
    return next(
        (
            staged_offsets
            for staged_offsets in group.staged
            if staged_offsets.producer_id == producer_id
        ),
        None,
    )
