"""Finds the partitions that a user selected by topic and number."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import PartitionSelection

if TYPE_CHECKING:
    from streamlog.client import Admin


async def selected_partitions(
    admin: Admin, selections: Iterable[PartitionSelection]
) -> list[tuple[str, int]]:
    """Return the selected partitions, with the topics in the given order.

    Raises CommandFailed if a partition does not exist, or ClientError.
    """
    partitions: list[tuple[str, int]] = []
    for selection in selections:
        topic_description = await admin.describe_topic(selection.topic)
        existing_partitions = {
            partition.partition: None for partition in topic_description.partitions
        }
        for partition_number in selection.numbers or ():
            if partition_number not in existing_partitions:
                raise CommandFailed(
                    f"{selection.topic} has partitions 0 to {len(existing_partitions) - 1}, not {partition_number}",
                    EXIT_USAGE,
                )
        partitions += [
            (selection.topic, number) for number in selection.numbers or existing_partitions
        ]
    return partitions
