"""Runs an import: copies records, maps consumer groups, follows the source, and finishes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Collection, Sequence
from typing import Final

from streamlog.client import TopicPartition
from streamlog.model.command_failure import CommandFailed
from streamlog.model.partitioning import default_partitioner
from streamlog.model.settings.topic import UNLIMITED, TopicConfig
from streamlog.model.text import join_first_few
from streamlog.tools.concurrency import map_concurrently
from streamlog.tools.kafka_import.checkpoints import ImportCheckpoint, ImportDestination
from streamlog.tools.kafka_import.groups import GroupImportState, import_group_offsets
from streamlog.tools.kafka_import.partition_copy import PartitionImport, ToleratedImportProblems
from streamlog.tools.kafka_import.source import FetchedPartition, KafkaSource, Offsets
from streamlog.tools.kafka_import.topics import (
    TopicImportPlan,
    ensure_topics,
    partitions_of,
    start_over_error,
)

REFRESH_INTERVAL_S: Final = 2.0
"""The interval at which the source's end offsets, partitions and consumer groups are read."""


class KafkaImporter:
    """Copies the planned topics from Kafka in one run. Methods raise CommandFailed and ClientError."""

    def __init__(
        self,
        source: KafkaSource,
        destination: ImportDestination,
        plans: Sequence[TopicImportPlan],
        groups: Collection[str],
        tolerance: ToleratedImportProblems,
    ) -> None:
        """Prepare the import. `groups` names the consumer groups to import, or is empty for all."""
        self._source = source
        self._destination = destination
        self._chosen_groups = groups
        self._plans = {plan.name: plan for plan in plans}
        self._tolerated_problems = tolerance
        self._notify_user = tolerance.note
        self._source_end_offsets: Offsets = {}
        self._refreshed_at_s = time.monotonic()
        self.copies: dict[TopicPartition, PartitionImport] = {}
        self.groups: dict[str, GroupImportState] = {}

    @property
    def lag(self) -> int:
        """The number of Kafka offsets left to copy, by the end offsets that were last fetched."""
        return sum(
            max(0, end - self.copies[partition].position)
            for partition, end in self._source_end_offsets.items()
        )

    def stall_reason(self) -> str | None:
        """Return a message that says why the import makes no progress, or None if it is not stalled.

        If neither client reports a problem but the periodic refresh is overdue, blame the destination.
        """
        if problem := self._source.stall_reason() or self._destination.producer.last_error:
            return str(problem)
        is_stalled = time.monotonic() - self._refreshed_at_s > 5 * REFRESH_INTERVAL_S
        return "this cluster is slow or down ('streamlog cluster status')" if is_stalled else None

    async def catch_up(self) -> None:
        """Copy the records that Kafka has now, and import the consumer groups' offsets."""
        await self._refresh_and_checkpoint()
        # A consumer group that switches over too early then finds offsets, and skips nothing.
        await self._import_group_offsets()
        end_offsets = self._source_end_offsets
        while any(self.copies[partition].position < end for partition, end in end_offsets.items()):
            await self._poll_and_copy()
        await self._refresh_and_checkpoint()
        await self._import_group_offsets()

    async def follow(self) -> None:
        """Keep copying new records and consumer group offsets until the task is cancelled."""

        async def records() -> None:
            while True:
                await self._poll_and_copy()

        async def groups() -> None:
            while True:
                await asyncio.sleep(REFRESH_INTERVAL_S)
                previous_states = self.groups
                await self._import_group_offsets()
                for name, state in self.groups.items():
                    if state not in (previous_states.get(name), GroupImportState.AHEAD):
                        self._notify_user(f"group {name!r} is {state}")

        await map_concurrently([records, groups], lambda run_forever: run_forever())

    async def finish(self) -> None:
        """Complete the migration: copy what is left, and give the topics their final settings.

        Raises CommandFailed if producers, transactions or consumers are still active in Kafka's topics.
        """
        await self._refresh_and_checkpoint()
        initial_end_offsets = await self._source.end_offsets(self.copies, stable=False)
        await self.catch_up()
        await asyncio.sleep(REFRESH_INTERVAL_S)
        offsets_by_group = await self.source_group_offsets()
        is_reading_by_group = await map_concurrently(
            offsets_by_group, lambda group: self._source.reads(group, self._plans)
        )
        await self._import_group_offsets()
        await self._refresh_and_checkpoint()
        current_end_offsets = await self._source.end_offsets(self.copies, stable=False)
        for partition, end in current_end_offsets.items():
            if end < self.copies[partition].position:
                raise self._source_truncated_error(partition)
        obstacles = {
            "producers still write to {}; stop them": [
                partition.topic
                for partition in current_end_offsets
                if current_end_offsets[partition] != initial_end_offsets.get(partition)
            ],
            "a transaction is open in {}; let it end or time out": [
                partition.topic
                for partition in current_end_offsets
                if current_end_offsets[partition] > self.copies[partition].position
            ],
            "consumers of {} still run; stop them, or choose others with --group": [
                f"group {group!r}" for group in is_reading_by_group if is_reading_by_group[group]
            ],
        }
        for template, names in obstacles.items():
            if names:
                reason = template.format(join_first_few(sorted(set(names))))
                raise CommandFailed(f"not finished: at the source {reason}, and --finish again")
        await self._apply_final_settings()

    async def source_group_offsets(self) -> dict[str, Offsets]:
        """Return the offsets committed in Kafka for the imported topics, by consumer group.

        A group without such offsets is left out.
        """
        names = self._chosen_groups or await self._source.groups()
        return {
            group: relevant_offsets
            for group, committed_offsets in (
                await map_concurrently(names, self._source.committed)
            ).items()
            if (
                relevant_offsets := {
                    partition: offset
                    for partition, offset in committed_offsets.items()
                    if partition.topic in self._plans
                }
            )
        }

    async def _import_group_offsets(self) -> None:
        offsets_by_group = await self.source_group_offsets()
        await map_concurrently(self._plans, self._check_source_partition_count)

        async def one(group: str) -> GroupImportState:
            source_offsets = {
                partition: offset
                for partition, offset in offsets_by_group[group].items()
                if partition in self.copies
            }
            return await import_group_offsets(self._destination, group, source_offsets, self.copies)

        self.groups = await map_concurrently(offsets_by_group, one)

    async def _poll_and_copy(self) -> None:
        fetched_by_partition = await self._source.poll()
        partition_counts = await map_concurrently(
            {partition.topic for partition in fetched_by_partition},
            self._check_source_partition_count,
        )
        await map_concurrently(
            fetched_by_partition,
            lambda partition: self._copy_fetched(
                partition, fetched_by_partition[partition], partition_counts[partition.topic]
            ),
        )
        if time.monotonic() - self._refreshed_at_s > REFRESH_INTERVAL_S:
            await self._refresh_and_checkpoint()

    async def _copy_fetched(
        self, topic_partition: TopicPartition, fetch_result: FetchedPartition, partition_count: int
    ) -> None:
        partition_import = self.copies[topic_partition]
        last_record_key = fetch_result.messages[-1].key() if fetch_result.messages else None
        if (
            last_record_key
            and default_partitioner(last_record_key) % partition_count != topic_partition.partition
        ):
            self._notify_user(
                f"{topic_partition.topic}: keys are not placed by CRC-32. Kafka's producers work as before;"
                " native producers need the same partitioner, which in Java is murmur2"
            )
        await partition_import.copy_messages(fetch_result.messages)
        partition_import.advance_position(fetch_result.end)
        if fetch_result.out_of_range:
            start = (await self._source.start_offsets([topic_partition]))[topic_partition]
            if start <= partition_import.position:
                raise self._source_truncated_error(topic_partition)
            partition_import.skip_deleted(start)
            self._source.assign({topic_partition: start}, again=True)

    def _source_truncated_error(self, topic_partition: TopicPartition) -> CommandFailed:
        return start_over_error(
            topic_partition.topic,
            f"the source's {topic_partition.topic}/{topic_partition.partition} lost records before offset"
            f" {self.copies[topic_partition].position} that are copied already",
        )

    async def _check_source_partition_count(self, topic: str) -> int:
        """Return a Kafka topic's partition count. Raises CommandFailed if the topic was recreated.

        This runs between reading records and writing them, because librdkafka keeps reading from a new
        topic that has the same name.
        """
        current_topic = await self._source.topic(topic)
        if current_topic.identity != self._plans[topic].source_topic.identity:
            raise start_over_error(topic, f"{topic} was recreated at the source")
        return current_topic.partitions

    async def _refresh_and_checkpoint(self) -> None:
        await map_concurrently(self._plans, self._refresh_topic)
        await map_concurrently(self.copies.values(), PartitionImport.save_checkpoint)
        self._source_end_offsets = await self._source.end_offsets(self.copies)
        self._refreshed_at_s = time.monotonic()

    async def _refresh_topic(self, topic: str) -> None:
        """Check that no other importer has taken over the topic, and start copying new partitions."""
        plan = self._plans[topic]
        partitions = partitions_of(topic, await self._check_source_partition_count(topic))
        if partitions[0] in self.copies:
            await self.copies[partitions[0]].checkpoint_log.check_fence()
        if new_partitions := [
            partition for partition in partitions if partition not in self.copies
        ]:
            topic_id = await ensure_topics(self._destination, plan, len(partitions))
            start_offsets = await self._source.start_offsets(new_partitions)

            async def take_over(partition: TopicPartition) -> PartitionImport:
                initial_checkpoint = ImportCheckpoint(
                    plan.source_topic.identity, topic_id, start_offsets[partition]
                )
                partition_import = PartitionImport(
                    self._destination, partition, initial_checkpoint, self._tolerated_problems
                )
                await partition_import.take_over()
                return partition_import

            self.copies.update(await map_concurrently(new_partitions, take_over))
            self._source.assign(
                {partition: self.copies[partition].position for partition in new_partitions}
            )

    async def _apply_final_settings(self) -> None:
        """Give the topics their final settings, but keep retention off if it would delete unread records.

        The copy's segments end at other offsets than Kafka's, so the same retention may delete more.
        """
        admin = self._destination.admin
        names = [
            name for name, state in self.groups.items() if state != GroupImportState.INVALID_NAME
        ]
        groups = (await map_concurrently(names, admin.describe_group)).values()
        for topic, plan in self._plans.items():
            settings = dict(plan.settings.final)
            retention_ms = TopicConfig.from_overrides(settings).effective_retention_ms
            lagging_groups = {
                repr(group.name)
                for group in groups
                for partition in group.partitions
                if partition.topic == topic
                and UNLIMITED < retention_ms < (partition.lag_seconds or 0) * 1_000
            }
            if (
                lagging_groups
                and settings["retention.ms"] != plan.settings.during_copy["retention.ms"]
            ):
                self._notify_user(
                    f"{topic}: retention.ms stays off, as it would delete what group"
                    f" {join_first_few(sorted(lagging_groups))} has not read. Later: streamlog topic alter {topic}"
                    f" --set retention.ms={settings.pop('retention.ms')}"
                )
            await admin.alter_topic(topic, config=settings)
