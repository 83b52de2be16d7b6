"""Checks of consumer groups.

Each check yields at most one finding per group, starting with the group that is furthest behind.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from streamlog.model.settings.topic import DAY_MS, TopicConfig
from streamlog.model.text import format_duration, format_record_count, format_size
from streamlog.tools.doctor.checks.transactions import lagging_reader_advice
from streamlog.tools.doctor.facts import ClusterFacts
from streamlog.tools.doctor.finding import Symptom, command, join_first_names
from streamlog.tools.doctor.replicas import has_exact_record_counts
from streamlog.tools.doctor.stalls import (
    NO_PROGRESS,
    RESTART_GRACE_MS,
    UNKNOWN_CAUSE_TEXT,
    UnfinishedRecords,
    find_stall,
)

if TYPE_CHECKING:
    from streamlog.client import GroupDescription, GroupPartitionLag, ReplicaDescription

RETENTION_SHARE_MAX: Final = 0.5
"""The doctor warns when more than this share of a topic's retention is unread."""
RETENTION_HEADROOM_FACTOR: Final = 4
"""The retention that the doctor proposes is this multiple of the unread amount."""


def _groups_by_lag(facts: ClusterFacts) -> list[GroupDescription]:
    return sorted(facts.groups, key=lambda group: -(group.lag_seconds or 0))


def _lagging_partitions(group: GroupDescription) -> list[GroupPartitionLag]:
    behind = (each for each in group.partitions if each.lag_records)
    return sorted(behind, key=lambda each: -_lag_ms(each))


def _lag_ms(partition: GroupPartitionLag) -> float:
    return (partition.lag_seconds or 0) * 1_000


def _partition_name(partition: GroupPartitionLag) -> str:
    return f"{partition.topic}/{partition.partition}"


def group_missed_records(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the groups that have a committed offset below the start of its log."""
    for group in _groups_by_lag(facts):
        missed = {
            each: each.start_offset - each.committed.offset
            for each in _lagging_partitions(group)
            if each.committed and each.start_offset and each.committed.offset < each.start_offset
        }
        if missed:
            topic = next(iter(missed)).topic
            numbers = sorted(each.partition for each in missed if each.topic == topic)
            topics = {each.topic for each in missed}
            is_exact = has_exact_record_counts(
                each for each in facts.replicas if each.topic in topics
            )
            count = format_record_count(sum(missed.values()), not is_exact)
            yield Symptom(
                f"group {group.name} missed {count}, deleted"
                f" from {join_first_names(map(_partition_name, missed))} before it read them",
                "Increase the topic's retention, or consume faster. To continue with the oldest"
                " remaining records, reset the group. The command shows a preview. Add --yes to apply it.",
                command(
                    "group reset",
                    group.name,
                    topic=f"{topic}:{','.join(map(str, numbers))}",
                    to="earliest",
                ),
            )


def group_near_retention(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the groups that are behind by more than half of the retention time or size."""
    configs = {
        name: TopicConfig.from_stored({e.key: e.value for e in topic.config if e.overridden})
        for name, topic in facts.described.items()
    }
    for group in _groups_by_lag(facts):
        for each in _lagging_partitions(group):
            if each.topic in configs and (
                near := _retention_risk(facts, each, configs[each.topic])
            ):
                behind, kept, setting = near
                awaited = [each.topic] if each.held_by_transaction else []
                yield Symptom(
                    f"group {group.name} is {behind} behind in {_partition_name(each)}, which keeps {kept}",
                    lagging_reader_advice(
                        facts,
                        awaited,
                        "Start more consumers, or faster ones.",
                    )
                    + " Until the consumers have caught up, increase the"
                    " topic's retention if the disks have room.",
                    command("topic alter", each.topic, set=setting),
                )
                break


def _retention_risk(
    facts: ClusterFacts, partition: GroupPartitionLag, config: TopicConfig
) -> tuple[str, str, str] | None:
    """Return texts for a warning if a group's lag is close to the topic's retention, or else None.

    The texts are the lag, the retention limit, and a setting that would be large enough.
    """
    lag_ms = _lag_ms(partition)
    if 0 < RETENTION_SHARE_MAX * config.effective_retention_ms < lag_ms:
        days = math.ceil(RETENTION_HEADROOM_FACTOR * lag_ms / DAY_MS)
        enough = f"{days}d" if days < 10 * 365 else "unlimited"
        return (
            format_duration(lag_ms),
            format_duration(config.effective_retention_ms),
            f"retention.ms={enough}",
        )
    replicas = facts.partitions.get((partition.topic, partition.partition), ())
    lag_bytes = max((_unread_bytes(partition, each) for each in replicas), default=0)
    if 0 < RETENTION_SHARE_MAX * config.effective_retention_bytes < lag_bytes:
        setting = f"retention.bytes={RETENTION_HEADROOM_FACTOR * lag_bytes}"
        return (
            f"about {format_size(lag_bytes)}",
            format_size(config.effective_retention_bytes),
            setting,
        )
    return None


def _unread_bytes(partition: GroupPartitionLag, replica: ReplicaDescription) -> int:
    """Estimate how many bytes of a partition a consumer group has not read yet.

    The compacted range is estimated separately, because it has far fewer bytes per offset than the rest.
    """
    start = partition.start_offset or 0
    end = partition.end_offset or 0
    parts = [(start, end, replica.size_bytes + (replica.tier.remote_bytes if replica.tier else 0))]
    if (cleaning := replica.cleaning) and start < (middle := cleaning.compacted_offset) <= end:
        parts = [(start, middle, cleaning.cleaned_bytes), (middle, end, cleaning.uncleaned_bytes)]
    unread = end - (partition.lag_records or 0)
    return sum(
        size_bytes * max(0, above - max(below, unread)) // max(1, above - below)
        for below, above, size_bytes in parts
    )


def group_stuck(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the groups in which a member holds a record for minutes, or has stopped committing."""
    for group in _groups_by_lag(facts):
        stall = find_stall(group, facts.now_ms)
        if stall.cause is not None:
            yield _stuck_on_records_symptom(group, stall.cause)
        elif stall.partitions:
            waiting = sum(each.lag_records or 0 for each in stall.partitions)
            is_bound = any(each.lag_is_upper_bound for each in stall.partitions)
            yield Symptom(
                f"group {group.name} is stuck in {join_first_names(map(_partition_name, stall.partitions))}, where"
                f" {format_record_count(waiting, is_bound)} waited for up to"
                f" {format_duration(_lag_ms(stall.partitions[0]))}; {UNKNOWN_CAUSE_TEXT}",
                "Look at the consumer's log, and restart a consumer that hangs. The command shows"
                " each member's client id and host.",
                command("group describe", group.name),
            )


def _stuck_on_records_symptom(group: GroupDescription, cause: UnfinishedRecords) -> Symptom:
    held = cause.records
    offsets = {"from": f"{held.start_offset}:{held.end_offset}"}
    look = command("consume", held.topic, partition=held.partition, **offsets)
    problem = f"group {group.name} is stuck: {cause.text}"
    if not cause.can_skip:
        advice = "Look at the consumer's log. The command prints the records that the member holds."
        return Symptom(problem, f"{cause.why_not_skip} {advice}", look)
    return Symptom(
        problem,
        f"Look at the consumer's log, and at the record ({look}). If the record can never be"
        " processed, skip it. The command shows a preview. Add --yes to apply it. Then restart the"
        " consumer if it still hangs.",
        command(
            "group reset", group.name, topic=f"{held.topic}:{held.partition}", to=held.end_offset
        ),
    )


def group_without_members(facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the groups that have waiting records, but neither members nor recent commits.

    Commits count because a consumer that assigns its own partitions is not a member.
    """
    for group in _groups_by_lag(facts):
        if not group.empty_since_ms or not group.lag_records:
            continue
        commits = (each.committed.committed_at_ms for each in group.partitions if each.committed)
        idle_ms = facts.now_ms - max(group.empty_since_ms, *commits)
        if idle_ms >= RESTART_GRACE_MS:
            yield Symptom(
                f"group {group.name} has had no members for {format_duration(idle_ms)}, and is"
                f" {format_record_count(group.lag_records, group.lag_is_upper_bound)} behind",
                "Start its consumers. If nobody needs the group any more, delete it.",
                command("group delete", group.name),
            )


def group_problem(facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the problems that coordinators see in their groups, unless `group_stuck` reports them."""
    for group in _groups_by_lag(facts):
        stall = find_stall(group, facts.now_ms)
        stuck = stall.member_ids if stall.cause or stall.partitions else ()
        if found := [
            e for e in group.findings if e.kind != NO_PROGRESS or e.member_id not in stuck
        ]:
            who = f"member {found[0].member_id} " if found[0].member_id else ""
            yield Symptom(
                f"group {group.name}: {who}{found[0].detail}",
                "If a consumer hangs, restart it. If a topic is missing, create it or correct the"
                " subscription. The command shows each member's client id and host.",
                command("group describe", group.name),
            )
