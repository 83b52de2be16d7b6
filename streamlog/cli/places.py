"""Parses the partitions that `--topic` selects, and resolves positions in them to offsets."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.completion import complete_topics
from streamlog.cli.options import ID_MAX
from streamlog.cli.remote import policy
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.places import Place, TopicChoice

if TYPE_CHECKING:
    from streamlog.cli.target import Target
    from streamlog.client import Admin

_NUMBERS: Final = re.compile(r"([0-9]{1,10})(?:-([0-9]{1,10}))?")

Pair = tuple[str, int]
"""A topic and a partition number."""
Offsets = dict[Pair, int]
Bounds = Mapping[Pair, tuple[int, int]]
"""The start offset and the exclusive end offset of each partition."""

Topics = Annotated[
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


def parse_topics(texts: Iterable[str]) -> list[TopicChoice]:
    """Parse the values of `--topic`. Raises CommandFailed if one is invalid or repeats a topic."""
    choices: dict[str, TopicChoice] = {}
    for text in texts:
        topic, colon, tail = text.partition(":")
        if not topic or (colon and not tail):
            raise _no_choice(text)
        if topic in choices:
            raise CommandFailed(f"--topic {topic} is given twice", EXIT_USAGE)
        choices[topic] = TopicChoice(topic, _numbers(text, tail) if colon else None)
    return list(choices.values())


def _numbers(text: str, tail: str) -> tuple[int, ...]:
    numbers: dict[int, None] = {}
    for part in tail.split(","):
        match = _NUMBERS.fullmatch(part)
        if match is None:
            raise _no_choice(text)
        first, last = int(match[1]), int(match[2] or match[1])
        if not first <= last <= ID_MAX or last - first >= 1_000_000:
            raise _no_choice(text)
        numbers.update(dict.fromkeys(range(first, last + 1)))
    return tuple(sorted(numbers))


def _no_choice(text: str) -> CommandFailed:
    return CommandFailed(
        f"--topic {text!r} is not valid; use TOPIC, TOPIC:0,3 or TOPIC:0-7", EXIT_USAGE
    )


async def bounds_of(admin: Admin, pairs: Sequence[Pair]) -> Bounds:
    """Return each partition's current start and end. Raises ClientError or ValueError."""
    from streamlog.client.operate import places

    return await places.bounds_of(admin, pairs)


async def offsets_at(admin: Admin, target: Target, place: Place, bounds: Bounds) -> Offsets:
    """Resolve a position to an offset in each log, possibly out of range. Raises ClientError."""
    from streamlog.client import Consumer
    from streamlog.client.operate import places

    return await places.offsets_at(
        admin, lambda: Consumer(**target.connection(), policy=policy()), place, bounds
    )
