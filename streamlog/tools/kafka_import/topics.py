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


def partitions_of(topic: str, partition_count: int) -> list[TopicPartition]:
    """Return a `TopicPartition` for each partition of a topic with this many partitions."""
    return [TopicPartition(topic, partition_id) for partition_id in range(partition_count)]


def start_over_error(topic: str, reason: str) -> CommandFailed:
    """Return the error for a topic whose import cannot continue, with the command to start over."""
    topic_arguments = f"{topic} {checkpoint_topic(topic)}"
    return CommandFailed(f"{reason}; to import it again: streamlog topic delete {topic_arguments}")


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
    source_topic = await source.topic(name)
    destination_topic = await _describe_if_exists(destination, name)
    checkpoint_description = await _describe_if_exists(destination, checkpoint_topic(name))
    checkpoint_partitions = partitions_of(
        name, len(checkpoint_description.partitions) if checkpoint_description else 0
    )
    loaded_checkpoints = await map_concurrently(
        checkpoint_partitions, lambda partition: CheckpointLog(destination, partition).last()
    )
    last_checkpoints = {
        partition: checkpoint for partition, checkpoint in loaded_checkpoints.items() if checkpoint
    }
    for checkpoint in last_checkpoints.values():
        if destination_topic is None or checkpoint.topic_id != destination_topic.topic_id:
            raise CommandFailed(
                f"{name} was deleted here since its import began; to import it again:"
                f" streamlog topic delete {checkpoint_topic(name)}"
            )
        if checkpoint.source_identity != source_topic.identity:
            raise start_over_error(
                name, f"{name} was imported from another cluster, or was recreated at the source"
            )
    if destination_topic is None:
        destination_topic = await destination.admin.create_topic(
            name,
            partitions=source_topic.partitions,
            replication_factor=replication_factor,
            config=overrides,
            validate_only=True,
        )
    elif not last_checkpoints:
        await _check_destination_unused(destination, destination_topic, source_topic)
    replication_factor = len(destination_topic.partitions[0].replica_node_ids)
    destination_settings = {
        setting.key: setting.value for setting in destination_topic.config if setting.overridden
    }
    can_compact = (
        await destination.admin.describe_cluster()
    ).cluster_version >= VERSION_WITH_COMPACTION
    settings = translate_settings(
        *await source.settings(name),
        overrides,
        destination_settings,
        replication_factor,
        can_compact,
    )
    partitions = partitions_of(name, source_topic.partitions)
    positions = await source.start_offsets(partitions) | {
        partition: checkpoint.position for partition, checkpoint in last_checkpoints.items()
    }
    lag = sum(
        max(0, end - positions[partition])
        for partition, end in (await source.end_offsets(partitions)).items()
    )
    return TopicImportPlan(
        name, source_topic, settings, replication_factor, bool(last_checkpoints), lag
    )


async def ensure_topics(
    destination: ImportDestination, plan: TopicImportPlan, partition_count: int
) -> int:
    """Create or update the destination topic and its checkpoint topic.

    Return the id of the destination topic.
    """
    settings_by_topic = {
        plan.name: plan.settings.during_copy,
        checkpoint_topic(plan.name): checkpoints.CHECKPOINT_TOPIC_SETTINGS,
    }
    for name, settings in settings_by_topic.items():
        if topic := await _describe_if_exists(destination, name):
            await destination.admin.alter_topic(name, config=settings)
            if len(topic.partitions) < partition_count:
                await destination.admin.add_partitions(name, partition_count)
        else:
            with suppress(TopicExists):  # Another importer may have created it.
                await destination.admin.create_topic(
                    name,
                    partitions=partition_count,
                    replication_factor=plan.replication_factor,
                    config=settings,
                )
        while len((await destination.producer.writer(name)).queues) < partition_count:
            destination.producer.refresh_soon()
            await asyncio.sleep(PAUSE_S)
    return (await destination.producer.writer(plan.name)).topic_id


async def _describe_if_exists(destination: ImportDestination, name: str) -> TopicDescription | None:
    try:
        return await destination.admin.describe_topic(name)
    except TopicUnknown:
        return None


async def _check_destination_unused(
    destination: ImportDestination, destination_topic: TopicDescription, source_topic: SourceTopic
) -> None:
    """Raise CommandFailed if the destination topic has records, or more partitions than the source."""
    name = destination_topic.name
    partition_count = len(destination_topic.partitions)
    remedy = f"if it is not needed: streamlog topic delete {name}"
    first_offsets = await destination.admin.list_offsets(partitions_of(name, partition_count), 0)
    if any(first_record.timestamp_ms is not None for first_record in first_offsets.values()):
        raise CommandFailed(f"{name} has records here, and no import to resume; {remedy}")
    if partition_count > source_topic.partitions:
        raise CommandFailed(
            f"{name} has {partition_count} partitions here and {source_topic.partitions} at the source, so"
            f" keys would change their partition; {remedy}"
        )
