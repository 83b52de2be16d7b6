"""Plans the import of a topic, and creates the destination topic and its checkpoint topic."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from streamlog.client import TopicExists, TopicPartition, TopicUnknown
from streamlog.client.operate.admin import TopicDescription
from streamlog.model.cluster_version import VERSION_WITH_COMPACTION
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.concurrency import map_concurrently
from streamlog.tools.kafka_import import checkpoints
from streamlog.tools.kafka_import.checkpoints import (
    CheckpointLog,
    ImportDestination,
    checkpoint_topic,
)
from streamlog.tools.kafka_import.settings import ImportedSettings, translate_settings
from streamlog.tools.kafka_import.source import PAUSE_S, KafkaSource, SourceTopic


@dataclass(frozen=True, slots=True)
class TopicImportPlan:
    """The plan for importing one Kafka topic: its settings, and how much is left to copy."""

    name: str
    source_topic: SourceTopic
    settings: ImportedSettings
    replication_factor: int
    resumes: bool
    lag: int
    """The number of source offsets that are left to copy."""


def partitions_of(topic: str, partitions: int) -> list[TopicPartition]:
    """Return a `TopicPartition` for each partition of a topic with this many partitions."""
    return [TopicPartition(topic, number) for number in range(partitions)]


def start_over_error(topic: str, why: str) -> CommandFailed:
    """Return the error for a topic whose import cannot continue, with the command to start over."""
    both = f"{topic} {checkpoint_topic(topic)}"
    return CommandFailed(f"{why}; to import it again: streamlog topic delete {both}")


async def plan_topic(
    source: KafkaSource,
    destination: ImportDestination,
    name: str,
    overrides: Mapping[str, str],
    replication_factor: int,
) -> TopicImportPlan:
    """Check that a Kafka topic can be imported or resumed, and return its plan. Nothing is changed.

    Raises CommandFailed and ClientError.
    """
    origin = await source.topic(name)
    copy = await _describe_if_exists(destination, name)
    log = await _describe_if_exists(destination, checkpoint_topic(name))
    logged = partitions_of(name, len(log.partitions) if log else 0)
    found = await map_concurrently(logged, lambda pair: CheckpointLog(destination, pair).last())
    last = {pair: checkpoint for pair, checkpoint in found.items() if checkpoint}
    for checkpoint in last.values():
        if copy is None or checkpoint.topic_id != copy.topic_id:
            raise CommandFailed(
                f"{name} was deleted here since its import began; to import it again:"
                f" streamlog topic delete {checkpoint_topic(name)}"
            )
        if checkpoint.source_identity != origin.identity:
            raise start_over_error(
                name, f"{name} was imported from another cluster, or was recreated at the source"
            )
    if copy is None:
        copy = await destination.admin.create_topic(
            name,
            partitions=origin.partitions,
            replication_factor=replication_factor,
            config=overrides,
            validate_only=True,
        )
    elif not last:
        await _check_destination_unused(destination, copy, origin)
    replication_factor = len(copy.partitions[0].replica_node_ids)
    own = {each.key: each.value for each in copy.config if each.overridden}
    can_compact = (
        await destination.admin.describe_cluster()
    ).cluster_version >= VERSION_WITH_COMPACTION
    settings = translate_settings(
        *await source.settings(name), overrides, own, replication_factor, can_compact
    )
    pairs = partitions_of(name, origin.partitions)
    positions = await source.start_offsets(pairs) | {pair: at.position for pair, at in last.items()}
    lag = sum(
        max(0, end - positions[pair]) for pair, end in (await source.end_offsets(pairs)).items()
    )
    return TopicImportPlan(name, origin, settings, replication_factor, bool(last), lag)


async def ensure_topics(
    destination: ImportDestination, plan: TopicImportPlan, partitions: int
) -> int:
    """Create or update the destination topic and its checkpoint topic.

    Return the id of the destination topic.
    """
    wanted = {
        plan.name: plan.settings.during_copy,
        checkpoint_topic(plan.name): checkpoints.CHECKPOINT_TOPIC_SETTINGS,
    }
    for name, settings in wanted.items():
        if topic := await _describe_if_exists(destination, name):
            await destination.admin.alter_topic(name, config=settings)
            if len(topic.partitions) < partitions:
                await destination.admin.add_partitions(name, partitions)
        else:
            with suppress(TopicExists):  # Another importer may have created it.
                await destination.admin.create_topic(
                    name,
                    partitions=partitions,
                    replication_factor=plan.replication_factor,
                    config=settings,
                )
        while len((await destination.producer.writer(name)).queues) < partitions:
            destination.producer.refresh_soon()
            await asyncio.sleep(PAUSE_S)
    return (await destination.producer.writer(plan.name)).topic_id


async def _describe_if_exists(destination: ImportDestination, name: str) -> TopicDescription | None:
    try:
        return await destination.admin.describe_topic(name)
    except TopicUnknown:
        return None


async def _check_destination_unused(
    destination: ImportDestination, copy: TopicDescription, origin: SourceTopic
) -> None:
    """Raise CommandFailed if the destination topic has records, or more partitions than the source."""
    name = copy.name
    partitions = len(copy.partitions)
    remedy = f"if it is not needed: streamlog topic delete {name}"
    first = await destination.admin.list_offsets(partitions_of(name, partitions), 0)
    if any(at.timestamp_ms is not None for at in first.values()):
        raise CommandFailed(f"{name} has records here, and no import to resume; {remedy}")
    if partitions > origin.partitions:
        raise CommandFailed(
            f"{name} has {partitions} partitions here and {origin.partitions} at the source, so"
            f" keys would change their partition; {remedy}"
        )
