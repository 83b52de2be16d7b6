"""Parses the partitions that `--topic` selects, and converts a position in them to offsets.

A position here is what a user gives on the command line, such as `start`, `end` or a time.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.completion import complete_topics
from streamlog.cli.options import ID_MAX
from streamlog.cli.remote import command_call_policy
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import PartitionSelection, PositionSpec

if TYPE_CHECKING:
    from streamlog.cli.target import TargetCluster
    from streamlog.client import Admin

_PARTITION_RANGE: Final = re.compile(r"([0-9]{1,10})(?:-([0-9]{1,10}))?")

PartitionKey = tuple[str, int]
"""A topic and a partition number."""
OffsetsByPartition = dict[PartitionKey, int]
BoundsByPartition = Mapping[PartitionKey, tuple[int, int]]
"""The start offset and the exclusive end offset of each partition."""

TopicPartitionsOption = Annotated[
    list[str] | None,
    typer.Option(
        "--topic",
        "-t",
        metavar="TOPIC[:P,...]",
        help="Only this topic, or only these of its partitions (orders:0,3 or orders:0-7); may be"
        " repeated.",
        autocompletion=complete_topics,
    ),
]


def parse_topic_selections(option_values: Iterable[str]) -> list[PartitionSelection]:
    """Parse the values of `--topic`. Raises CommandFailed if one is invalid or repeats a topic."""
    selections_by_topic: dict[str, PartitionSelection] = {}
    for text in option_values:
        topic, colon, ranges_text = text.partition(":")
        if not topic or (colon and not ranges_text):
            raise _invalid_topic_error(text)
        if topic in selections_by_topic:
            raise CommandFailed(f"--topic {topic} is given twice", EXIT_USAGE)
        selections_by_topic[topic] = PartitionSelection(
            topic, _parse_partition_numbers(text, ranges_text) if colon else None
        )
    return list(selections_by_topic.values())


def _parse_partition_numbers(option_value: str, ranges_text: str) -> tuple[int, ...]:
    numbers: dict[int, None] = {}
    for range_text in ranges_text.split(","):
        match = _PARTITION_RANGE.fullmatch(range_text)
        if match is None:
            raise _invalid_topic_error(option_value)
        first = int(match[1])
        last = int(match[2] or match[1])
        if not first <= last <= ID_MAX or last - first >= 1_000_000:
            raise _invalid_topic_error(option_value)
        numbers.update(dict.fromkeys(range(first, last + 1)))
    return tuple(sorted(numbers))


def _invalid_topic_error(text: str) -> CommandFailed:
    return CommandFailed(
        f"--topic {text!r} is not valid; use TOPIC, TOPIC:0,3 or TOPIC:0-7", EXIT_USAGE
    )


async def fetch_log_bounds(
    admin: Admin, partition_keys: Sequence[PartitionKey]
) -> BoundsByPartition:
    """Return each partition's current start offset and end offset. Raises ClientError or ValueError."""
    from streamlog.client.operate import places

    return await places.fetch_partition_bounds(admin, partition_keys)


async def resolve_position_to_offsets(
    admin: Admin, target: TargetCluster, position: PositionSpec, bounds: BoundsByPartition
) -> OffsetsByPartition:
    """Convert a position, such as `end` or a time, into an offset for each partition in `bounds`.

    An offset may lie outside its partition's log. Raises ClientError.
    """
    from streamlog.client import Consumer
    from streamlog.client.operate import places

    return await places.resolve_position_to_offsets(
        admin,
        lambda: Consumer(**target.client_arguments(), policy=command_call_policy()),
        position,
        bounds,
    )
