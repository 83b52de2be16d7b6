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
"""The share of a topic's retention time or size that a consumer group may lag before the doctor warns."""
RETENTION_HEADROOM_FACTOR: Final = 4
"""The multiple of a consumer group's lag that the doctor proposes as the topic's new retention."""


def _groups_by_lag(cluster_facts: ClusterFacts) -> list[GroupDescription]:
    return sorted(cluster_facts.groups, key=lambda group: -(group.lag_seconds or 0))


def _lagging_partitions(group: GroupDescription) -> list[GroupPartitionLag]:
    lagging_partitions = (partition for partition in group.partitions if partition.lag_records)
    return sorted(lagging_partitions, key=lambda partition: -_lag_ms(partition))


def _lag_ms(partition: GroupPartitionLag) -> float:
    return (partition.lag_seconds or 0) * 1_000


def _partition_name(partition: GroupPartitionLag) -> str:
    return f"{partition.topic}/{partition.partition}"


def group_missed_records(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the consumer groups that missed records, because those were deleted before they were read.

    Such a group has a committed offset below the start of the partition's log.
    """
    for group in _groups_by_lag(cluster_facts):
        missed_by_partition = {
            partition: partition.start_offset - partition.committed.offset
            for partition in _lagging_partitions(group)
            if partition.committed
            and partition.start_offset
            and partition.committed.offset < partition.start_offset
        }
        if missed_by_partition:
            topic = next(iter(missed_by_partition)).topic
            partition_ids = sorted(
                partition.partition for partition in missed_by_partition if partition.topic == topic
            )
            topics = {partition.topic for partition in missed_by_partition}
            is_exact = has_exact_record_counts(
                replica for replica in cluster_facts.replicas if replica.topic in topics
            )
            count_text = format_record_count(sum(missed_by_partition.values()), not is_exact)
            yield Symptom(
                f"group {group.name} missed {count_text}, deleted"
                f" from {join_first_names(map(_partition_name, missed_by_partition))} before it read them",
                "Increase the topic's retention, or consume faster. To continue with the oldest"
                " remaining records, reset the group. The command shows a preview. Add --yes to apply it.",
                command(
                    "group reset",
                    group.name,
                    topic=f"{topic}:{','.join(map(str, partition_ids))}",
                    to="earliest",
                ),
            )


def group_near_retention(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the groups that are behind by more than half of the retention time or size."""
    configs_by_topic = {
        name: TopicConfig.from_stored(
            {
                config_entry.key: config_entry.value
                for config_entry in topic.config
                if config_entry.overridden
            }
        )
        for name, topic in cluster_facts.described.items()
    }
    for group in _groups_by_lag(cluster_facts):
        for partition in _lagging_partitions(group):
            if partition.topic in configs_by_topic and (
                risk := _retention_risk(cluster_facts, partition, configs_by_topic[partition.topic])
            ):
                lag_text, retention_text, suggested_setting = risk
                blocked_topics = [partition.topic] if partition.held_by_transaction else []
                yield Symptom(
                    f"group {group.name} is {lag_text} behind in {_partition_name(partition)}, which keeps {retention_text}",
                    lagging_reader_advice(
                        cluster_facts,
                        blocked_topics,
                        "Start more consumers, or faster ones.",
                    )
                    + " Until the consumers have caught up, increase the"
                    " topic's retention if the disks have room.",
                    command("topic alter", partition.topic, set=suggested_setting),
                )
                break


def _retention_risk(
    cluster_facts: ClusterFacts, partition: GroupPartitionLag, config: TopicConfig
) -> tuple[str, str, str] | None:
    """Return texts for a warning if a group's lag is close to the topic's retention, or else None.

    The texts are the lag, the retention limit, and a setting that would be large enough.
    """
    lag_ms = _lag_ms(partition)
    if 0 < RETENTION_SHARE_MAX * config.effective_retention_ms < lag_ms:
        days = math.ceil(RETENTION_HEADROOM_FACTOR * lag_ms / DAY_MS)
        suggested_retention = f"{days}d" if days < 10 * 365 else "unlimited"
        return (
            format_duration(lag_ms),
            format_duration(config.effective_retention_ms),
            f"retention.ms={suggested_retention}",
        )
    replicas = cluster_facts.partitions.get((partition.topic, partition.partition), ())
    lag_bytes = max((_unread_bytes(partition, replica) for replica in replicas), default=0)
    if 0 < RETENTION_SHARE_MAX * config.effective_retention_bytes < lag_bytes:
        suggested_setting = f"retention.bytes={RETENTION_HEADROOM_FACTOR * lag_bytes}"
        return (
            f"about {format_size(lag_bytes)}",
            format_size(config.effective_retention_bytes),
            suggested_setting,
        )
    return None


def _unread_bytes(partition: GroupPartitionLag, replica: ReplicaDescription) -> int:
    """Estimate how many bytes of a partition a consumer group has not read yet.

    The compacted range is estimated separately, because it has far fewer bytes per offset than the rest.
    """
    start = partition.start_offset or 0
    end = partition.end_offset or 0
    sized_ranges = [
        (start, end, replica.size_bytes + (replica.tier.remote_bytes if replica.tier else 0))
    ]
    if (cleaning_status := replica.cleaning) and start < (
        compacted_offset := cleaning_status.compacted_offset
    ) <= end:
        sized_ranges = [
            (start, compacted_offset, cleaning_status.cleaned_bytes),
            (compacted_offset, end, cleaning_status.uncleaned_bytes),
        ]
    first_unread_offset = end - (partition.lag_records or 0)
    return sum(
        size_bytes
        * max(0, range_end - max(range_start, first_unread_offset))
        // max(1, range_end - range_start)
        for range_start, range_end, size_bytes in sized_ranges
    )


def group_stuck(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the groups in which a member holds a record for minutes, or has stopped committing."""
    for group in _groups_by_lag(cluster_facts):
        stall = find_stall(group, cluster_facts.now_ms)
        if stall.cause is not None:
            yield _stuck_on_records_symptom(group, stall.cause)
        elif stall.partitions:
            waiting_count = sum(partition.lag_records or 0 for partition in stall.partitions)
            is_upper_bound = any(partition.lag_is_upper_bound for partition in stall.partitions)
            yield Symptom(
                f"group {group.name} is stuck in {join_first_names(map(_partition_name, stall.partitions))}, where"
                f" {format_record_count(waiting_count, is_upper_bound)} waited for up to"
                f" {format_duration(_lag_ms(stall.partitions[0]))}; {UNKNOWN_CAUSE_TEXT}",
                "Look at the consumer's log, and restart a consumer that hangs. The command shows"
                " each member's client id and host.",
                command("group describe", group.name),
            )


def _stuck_on_records_symptom(
    group: GroupDescription, unfinished_records: UnfinishedRecords
) -> Symptom:
    held_records = unfinished_records.records
    range_option = {"from": f"{held_records.start_offset}:{held_records.end_offset}"}
    consume_command = command(
        "consume", held_records.topic, partition=held_records.partition, **range_option
    )
    problem = f"group {group.name} is stuck: {unfinished_records.text}"
    if not unfinished_records.can_skip:
        advice = "Look at the consumer's log. The command prints the records that the member holds."
        return Symptom(problem, f"{unfinished_records.why_not_skip} {advice}", consume_command)
    return Symptom(
        problem,
        f"Look at the consumer's log, and at the record ({consume_command}). If the record can never be"
        " processed, skip it. The command shows a preview. Add --yes to apply it. Then restart the"
        " consumer if it still hangs.",
        command(
            "group reset",
            group.name,
            topic=f"{held_records.topic}:{held_records.partition}",
            to=held_records.end_offset,
        ),
    )


def group_without_members(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Find the groups that have waiting records, but neither members nor recent commits.

    Commits count because a consumer that assigns its own partitions is not a member.
    """
    for group in _groups_by_lag(cluster_facts):
        if not group.empty_since_ms or not group.lag_records:
            continue
        commit_times_ms = (
            partition.committed.committed_at_ms
            for partition in group.partitions
            if partition.committed
        )
        idle_ms = cluster_facts.now_ms - max(group.empty_since_ms, *commit_times_ms)
        if idle_ms >= RESTART_GRACE_MS:
            yield Symptom(
                f"group {group.name} has had no members for {format_duration(idle_ms)}, and is"
                f" {format_record_count(group.lag_records, group.lag_is_upper_bound)} behind",
                "Start its consumers. If nobody needs the group any more, delete it.",
                command("group delete", group.name),
            )


def group_problem(cluster_facts: ClusterFacts) -> Iterator[Symptom]:
    """Report the problems that coordinators see in their groups, unless `group_stuck` reports them."""
    for group in _groups_by_lag(cluster_facts):
        stall = find_stall(group, cluster_facts.now_ms)
        stuck_member_ids = stall.member_ids if stall.cause or stall.partitions else ()
        if findings := [
            finding
            for finding in group.findings
            if finding.kind != NO_PROGRESS or finding.member_id not in stuck_member_ids
        ]:
            member_prefix = f"member {findings[0].member_id} " if findings[0].member_id else ""
            yield Symptom(
                f"group {group.name}: {member_prefix}{findings[0].detail}",
                "If a consumer hangs, restart it. If a topic is missing, create it or correct the"
                " subscription. The command shows each member's client id and host.",
                command("group describe", group.name),
            )
