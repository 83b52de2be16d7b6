"""Parses partition assignments, given as TOPIC/PARTITION:NODE,NODE,... or in a JSON file."""

from __future__ import annotations

import json
import re
import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from streamlog.files.small_files import UnusableFile, decode_text, read_bytes, read_stream
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.json_problems import describe_json_error

if TYPE_CHECKING:
    from streamlog.client import Admin, PartitionAssignment

ASSIGNMENT_SYNTAX: Final = "TOPIC/PARTITION:NODE,NODE,..."
_ASSIGNMENT_PATTERN: Final = re.compile(r"([^/:]+)/([0-9]{1,9}):([0-9]{1,9}(?:,[0-9]{1,9})*)")
STANDARD_INPUT: Final = "-"
FILE_BYTES_MAX: Final = 64 * 1024 * 1024


def parse_assignment(text: str) -> PartitionAssignment:
    """Parse an argument such as "rides/0:1,2,3" into a partition and its nodes. Raises CommandFailed."""
    from streamlog.client import PartitionAssignment

    match = _ASSIGNMENT_PATTERN.fullmatch(text)
    if match is None:
        raise CommandFailed(
            f"{text!r} is not {ASSIGNMENT_SYNTAX}, such as rides/0:1,2,3", EXIT_USAGE
        )
    node_ids = tuple(map(int, match[3].split(",")))
    return PartitionAssignment(match[1], int(match[2]), node_ids)


def read_assignments(path: str) -> list[PartitionAssignment]:
    """Read assignments from a JSON file, or from standard input if `path` is "-".

    The file holds a list of objects with "topic", "partition" and "nodes", or an object that has
    such a list under "assignments". Raises CommandFailed.
    """
    try:
        if path == STANDARD_INPUT:
            data = read_stream(sys.stdin.buffer, bytes_max=FILE_BYTES_MAX)
        else:
            data, _ = read_bytes(Path(path), bytes_max=FILE_BYTES_MAX, pipe=True)
        content = json.loads(decode_text(data))
    except OSError as error:
        raise CommandFailed(f"{path}: {error.strerror}", EXIT_USAGE) from error
    except UnusableFile as error:
        raise CommandFailed(f"{path} {error}", EXIT_USAGE) from error
    except json.JSONDecodeError as error:
        raise CommandFailed(
            f"{path} is not JSON: {describe_json_error(error)}", EXIT_USAGE
        ) from error
    except (ValueError, RecursionError) as error:
        raise CommandFailed(f"{path} is not JSON: {error}", EXIT_USAGE) from error
    if isinstance(content, dict):
        content = content.get("assignments")
    if not isinstance(content, list):
        raise CommandFailed(
            f'{path} holds neither a list nor an object with a list "assignments"', EXIT_USAGE
        )
    return [_assignment_from_json(json_entry, path) for json_entry in content]


def _assignment_from_json(json_entry: object, path: str) -> PartitionAssignment:
    from streamlog.client import PartitionAssignment

    match json_entry:
        case {"topic": str(topic), "partition": int(partition), "nodes": list(nodes)} if (
            type(partition) is int
            and partition >= 0
            and all(type(node) is int and node > 0 for node in nodes)
        ):
            return PartitionAssignment(topic, partition, tuple(nodes))
    raise CommandFailed(
        f'{path}: {json.dumps(json_entry)} is not {{"topic": NAME, "partition": N, "nodes": [N, ...]}}',
        EXIT_USAGE,
    )


def assignments_to_json(assignments: Iterable[PartitionAssignment]) -> list[dict[str, Any]]:
    """Convert assignments to the form that `read_assignments` reads."""
    return [
        {
            "topic": assignment.topic,
            "partition": assignment.partition,
            "nodes": list(assignment.node_ids),
        }
        for assignment in assignments
    ]


async def fetch_move_rows(
    admin: Admin, assignments: Sequence[PartitionAssignment]
) -> list[dict[str, Any]]:
    """Return a row for each partition to move, with its current and new nodes. Raises ClientError."""
    nodes_by_partition: dict[tuple[str, int], list[int]] = {}
    for topic in dict.fromkeys(assignment.topic for assignment in assignments):
        for partition in (await admin.describe_topic(topic)).partitions:
            nodes_by_partition[topic, partition.partition] = list(partition.replica_node_ids)
    return [
        {
            "topic": assignment.topic,
            "partition": assignment.partition,
            "from": nodes_by_partition.get((assignment.topic, assignment.partition)),
            "to": list(assignment.node_ids),
        }
        for assignment in assignments
    ]
