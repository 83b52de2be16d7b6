"""Finds the partitions that a user selected by topic and number."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import PartitionSelection

if TYPE_CHECKING:
    from streamlog.client import Admin


async def selected_partitions(
    admin: Admin, choices: Iterable[PartitionSelection]
) -> list[tuple[str, int]]:
    """Return the selected partitions, with the topics in the given order.

    Raises CommandFailed if a partition does not exist, or ClientError.
    """
    pairs: list[tuple[str, int]] = []
    for choice in choices:
        described = await admin.describe_topic(choice.topic)
        there = {partition.partition: None for partition in described.partitions}
        for number in choice.numbers or ():
            if number not in there:
                raise CommandFailed(
                    f"{choice.topic} has partitions 0 to {len(there) - 1}, not {number}", EXIT_USAGE
                )
        pairs += [(choice.topic, number) for number in choice.numbers or there]
    return pairs
