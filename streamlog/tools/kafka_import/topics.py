"""Plans the import of a topic, and creates the destination topic and its checkpoint topic."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from streamlog.client import TopicExists, TopicPartition, TopicUnknown
from streamlog.client.operate.admin import TopicDescription
from streamlog.model.cluster_version import COMPACTION
from streamlog.model.command_failure import CommandFailed
from streamlog.tools.concurrency import for_each
from streamlog.tools.kafka_import import checkpoints
from streamlog.tools.kafka_import.checkpoints import CheckpointLog, Destination, checkpoint_topic
from streamlog.tools.kafka_import.settings import Carried, carried
from streamlog.tools.kafka_import.source import PAUSE_S, Source, SourceTopic


@dataclass(frozen=True, slots=True)
class TopicPlan:
    """The plan for importing one topic."""

    name: str
    origin: SourceTopic
    settings: Carried
    replication_factor: int
    resumes: bool
    lag: int
    """The number of source offsets that are left to copy."""


def pairs_of(topic: str, partitions: int) -> list[TopicPartition]:
    """Return all partitions of a topic."""
    return [TopicPartition(topic, number) for number in range(partitions)]


def start_over(topic: str, why: str) -> CommandFailed:
    """Return the error for an import that cannot continue, with the command that resets it."""
    both = f"{topic} {checkpoint_topic(topic)}"
    return CommandFailed(f"{why}; to import it again: streamlog topic delete {both}")


async def plan_topic(
    source: Source, here: Destination, name: str, given: Mapping[str, str], replication_factor: int
) -> TopicPlan:
    """Check everything that can be known before a change is made. Raises CommandFailed and
    ClientError.
    """
    origin = await source.topic(name)
    copy, log = await _described(here, name), await _described(here, checkpoint_topic(name))
    logged = pairs_of(name, len(log.partitions) if log else 0)
    found = await for_each(logged, lambda pair: CheckpointLog(here, pair).last())
    last = {pair: checkpoint for pair, checkpoint in found.items() if checkpoint}
    for checkpoint in last.values():
        if copy is None or checkpoint.topic_id != copy.topic_id:
            raise CommandFailed(
                f"{name} was deleted here since its import began; to import it again:"
                f" streamlog topic delete {checkpoint_topic(name)}"
            )
        if checkpoint.source_identity != origin.identity:
            raise start_over(
                name, f"{name} was imported from another cluster, or was recreated at the source"
            )
    if copy is None:
        copy = await here.admin.create_topic(
            name,
            partitions=origin.partitions,
            replication_factor=replication_factor,
            config=given,
            validate_only=True,
        )
    elif not last:
        await _check_unused(here, copy, origin)
    replication_factor = len(copy.partitions[0].replica_node_ids)
    own = {each.key: each.value for each in copy.config if each.overridden}
    can_compact = (await here.admin.describe_cluster()).cluster_version >= COMPACTION
    settings = carried(*await source.settings(name), given, own, replication_factor, can_compact)
    pairs = pairs_of(name, origin.partitions)
    positions = await source.starts(pairs) | {pair: at.position for pair, at in last.items()}
    lag = sum(max(0, end - positions[pair]) for pair, end in (await source.ends(pairs)).items())
    return TopicPlan(name, origin, settings, replication_factor, bool(last), lag)


async def provide_topics(here: Destination, plan: TopicPlan, partitions: int) -> int:
    """Create or update the destination topic and its checkpoint topic. Return the former's id."""
    wanted = {plan.name: plan.settings.meanwhile, checkpoint_topic(plan.name): checkpoints.SETTINGS}
    for name, settings in wanted.items():
        if topic := await _described(here, name):
            await here.admin.alter_topic(name, config=settings)
            if len(topic.partitions) < partitions:
                await here.admin.add_partitions(name, partitions)
        else:
            with suppress(TopicExists):  # Another importer may have created it.
                await here.admin.create_topic(
                    name,
                    partitions=partitions,
                    replication_factor=plan.replication_factor,
                    config=settings,
                )
        while len((await here.producer.writer(name)).queues) < partitions:
            here.producer.refresh_soon()
            await asyncio.sleep(PAUSE_S)
    return (await here.producer.writer(plan.name)).topic_id


async def _described(here: Destination, name: str) -> TopicDescription | None:
    try:
        return await here.admin.describe_topic(name)
    except TopicUnknown:
        return None


async def _check_unused(here: Destination, copy: TopicDescription, origin: SourceTopic) -> None:
    """Raise CommandFailed if the destination topic has records, or more partitions than the source."""
    name, partitions = copy.name, len(copy.partitions)
    remedy = f"if it is not needed: streamlog topic delete {name}"
    first = await here.admin.list_offsets(pairs_of(name, partitions), 0)
    if any(at.timestamp_ms is not None for at in first.values()):
        raise CommandFailed(f"{name} has records here, and no import to resume; {remedy}")
    if partitions > origin.partitions:
        raise CommandFailed(
            f"{name} has {partitions} partitions here and {origin.partitions} at the source, so"
            f" keys would change their partition; {remedy}"
        )
