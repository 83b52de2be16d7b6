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
from streamlog.model.text import first_of
from streamlog.tools.concurrency import for_each
from streamlog.tools.kafka_import.checkpoints import Checkpoint, Destination
from streamlog.tools.kafka_import.groups import GroupState, map_group
from streamlog.tools.kafka_import.partition_copy import PartitionCopy, Tolerance
from streamlog.tools.kafka_import.source import Fetched, Offsets, Source
from streamlog.tools.kafka_import.topics import TopicPlan, pairs_of, provide_topics, start_over

REFRESH_S: Final = 2.0
"""The interval at which the source's end offsets, partitions and consumer groups are read."""


class Importer:
    """Copies the planned topics from Kafka in one run. Methods raise CommandFailed and ClientError."""

    def __init__(
        self,
        source: Source,
        here: Destination,
        plans: Sequence[TopicPlan],
        groups: Collection[str],
        tolerance: Tolerance,
    ) -> None:
        """Import the offsets of the consumer groups in `groups`, or of all if it is empty."""
        self._source, self._here, self._chosen_groups = source, here, groups
        self._plans = {plan.name: plan for plan in plans}
        self._tolerance, self._note = tolerance, tolerance.note
        self._ends: Offsets = {}
        self._refreshed_s = time.monotonic()
        self.copies: dict[TopicPartition, PartitionCopy] = {}
        self.groups: dict[str, GroupState] = {}

    @property
    def lag(self) -> int:
        """The number of source offsets that are not copied yet, as of the last refresh."""
        return sum(max(0, end - self.copies[pair].position) for pair, end in self._ends.items())

    def trouble(self) -> str | None:
        """Return why the import is stalled, or None. A late refresh is blamed on the destination."""
        if trouble := self._source.trouble() or self._here.producer.last_error:
            return str(trouble)
        stalled = time.monotonic() - self._refreshed_s > 5 * REFRESH_S
        return "this cluster is slow or down ('streamlog cluster status')" if stalled else None

    async def catch_up(self) -> None:
        """Copy the records that the source has now, and map the consumer groups."""
        await self._refresh()
        # A consumer group that switches over too early then finds offsets, and skips nothing.
        await self._map_groups()
        ends = self._ends
        while any(self.copies[pair].position < end for pair, end in ends.items()):
            await self._copy_some()
        await self._refresh()
        await self._map_groups()

    async def follow(self) -> None:
        """Keep copying records and mapping consumer groups until the task is cancelled."""

        async def records() -> None:
            while True:
                await self._copy_some()

        async def groups() -> None:
            while True:
                await asyncio.sleep(REFRESH_S)
                before = self.groups
                await self._map_groups()
                for name, state in self.groups.items():
                    if state not in (before.get(name), GroupState.AHEAD):
                        self._note(f"group {name!r} is {state}")

        await for_each([records, groups], lambda loop: loop())

    async def finish(self) -> None:
        """Catch up, check that the source is no longer used, and give the topics their final
        settings.
        """
        await self._refresh()
        ends = await self._source.ends(self.copies, stable=False)
        await self.catch_up()
        await asyncio.sleep(REFRESH_S)
        committed = await self.source_groups()
        reads = await for_each(committed, lambda group: self._source.reads(group, self._plans))
        await self._map_groups()
        await self._refresh()
        now = await self._source.ends(self.copies, stable=False)
        for pair, end in now.items():
            if end < self.copies[pair].position:
                raise self._truncated(pair)
        obstacles = {
            "producers still write to {}; stop them": [
                pair.topic for pair in now if now[pair] != ends.get(pair)
            ],
            "a transaction is open in {}; let it end or time out": [
                pair.topic for pair in now if now[pair] > self.copies[pair].position
            ],
            "consumers of {} still run; stop them, or choose others with --group": [
                f"group {group!r}" for group in reads if reads[group]
            ],
        }
        for text, names in obstacles.items():
            if names:
                why = text.format(first_of(sorted(set(names))))
                raise CommandFailed(f"not finished: at the source {why}, and --finish again")
        await self._apply_final_settings()

    async def source_groups(self) -> dict[str, Offsets]:
        """Return each consumer group's committed offsets in the imported topics, if it has any."""
        names = self._chosen_groups or await self._source.groups()
        return {
            group: ours
            for group, committed in (await for_each(names, self._source.committed)).items()
            if (ours := {pair: at for pair, at in committed.items() if pair.topic in self._plans})
        }

    async def _map_groups(self) -> None:
        groups = await self.source_groups()
        await for_each(self._plans, self._partition_count)

        async def one(group: str) -> GroupState:
            committed = {pair: at for pair, at in groups[group].items() if pair in self.copies}
            return await map_group(self._here, group, committed, self.copies)

        self.groups = await for_each(groups, one)

    async def _copy_some(self) -> None:
        polled = await self._source.poll()
        counts = await for_each({pair.topic for pair in polled}, self._partition_count)
        await for_each(polled, lambda pair: self._copy(pair, polled[pair], counts[pair.topic]))
        if time.monotonic() - self._refreshed_s > REFRESH_S:
            await self._refresh()

    async def _copy(self, pair: TopicPartition, fetched: Fetched, partitions: int) -> None:
        copy = self.copies[pair]
        key = fetched.messages[-1].key() if fetched.messages else None
        if key and default_partitioner(key) % partitions != pair.partition:
            self._note(
                f"{pair.topic}: keys are not placed by CRC-32. Kafka's producers work as before;"
                " native producers need the same partitioner, which in Java is murmur2"
            )
        await copy.copy(fetched.messages)
        copy.advance(fetched.end)
        if fetched.out_of_range:
            start = (await self._source.starts([pair]))[pair]
            if start <= copy.position:
                raise self._truncated(pair)
            copy.skip_deleted(start)
            self._source.assign({pair: start}, again=True)

    def _truncated(self, pair: TopicPartition) -> CommandFailed:
        return start_over(
            pair.topic,
            f"the source's {pair.topic}/{pair.partition} lost records before offset"
            f" {self.copies[pair].position} that are copied already",
        )

    async def _partition_count(self, topic: str) -> int:
        """Return the number of partitions at the source, and check that the topic was not
        recreated.

        This runs between reading and writing, because librdkafka keeps reading from a new topic
        that has the same name.
        """
        now = await self._source.topic(topic)
        if now.identity != self._plans[topic].origin.identity:
            raise start_over(topic, f"{topic} was recreated at the source")
        return now.partitions

    async def _refresh(self) -> None:
        await for_each(self._plans, self._refresh_topic)
        await for_each(self.copies.values(), PartitionCopy.checkpoint)
        self._ends = await self._source.ends(self.copies)
        self._refreshed_s = time.monotonic()

    async def _refresh_topic(self, topic: str) -> None:
        """Check the topic's fence, and start copying the partitions that are new to this run."""
        plan, pairs = self._plans[topic], pairs_of(topic, await self._partition_count(topic))
        if pairs[0] in self.copies:
            await self.copies[pairs[0]].log.check_fence()
        if new := [pair for pair in pairs if pair not in self.copies]:
            topic_id = await provide_topics(self._here, plan, len(pairs))
            starts = await self._source.starts(new)

            async def take_over(pair: TopicPartition) -> PartitionCopy:
                first = Checkpoint(plan.origin.identity, topic_id, starts[pair])
                copy = PartitionCopy(self._here, pair, first, self._tolerance)
                await copy.take_over()
                return copy

            self.copies.update(await for_each(new, take_over))
            self._source.assign({pair: self.copies[pair].position for pair in new})

    async def _apply_final_settings(self) -> None:
        """Give the topics their final settings, unless retention would delete unread records.

        Segments end at other offsets than at the source, so the same retention may delete more.
        """
        admin = self._here.admin
        names = [name for name, state in self.groups.items() if state != GroupState.INVALID_NAME]
        groups = (await for_each(names, admin.describe_group)).values()
        for topic, plan in self._plans.items():
            settings = dict(plan.settings.final)
            retention_ms = TopicConfig.from_overrides(settings).effective_retention_ms
            late = {
                repr(group.name)
                for group in groups
                for at in group.partitions
                if at.topic == topic and UNLIMITED < retention_ms < (at.lag_seconds or 0) * 1_000
            }
            if late and settings["retention.ms"] != plan.settings.meanwhile["retention.ms"]:
                self._note(
                    f"{topic}: retention.ms stays off, as it would delete what group"
                    f" {first_of(sorted(late))} has not read. Later: streamlog topic alter {topic}"
                    f" --set retention.ms={settings.pop('retention.ms')}"
                )
            await admin.alter_topic(topic, config=settings)
