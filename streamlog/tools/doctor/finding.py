"""What the doctor says, and the words that its checks share."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, NamedTuple

NAMED_MAX: Final = 5
"""Partitions, topics or nodes that a sentence names."""


class Severity(StrEnum):
    """How soon somebody has to act; worst first."""

    CRITICAL = "critical"
    """Clients fail now."""
    WARNING = "warning"
    """An application is behind, or one more failure would hurt."""
    NOTICE = "notice"
    """It may be meant."""

    def is_at_least(self, other: Severity) -> bool:
        """As bad as the other one, or worse."""
        order = list(Severity)
        return order.index(self) <= order.index(other)


@dataclass(frozen=True, slots=True)
class Finding:
    """One thing that is wrong. Its texts may quote clients: escape them where they are shown."""

    severity: Severity
    check: str
    """Stable id, as "disk_full"."""
    problem: str
    impact: str
    """Why it matters."""
    remedy: str
    command: str
    """Quoted for a shell; empty: there is none. One that loses data asks first, or only previews."""


class Symptom(NamedTuple):
    """The part of a finding that depends on the facts."""

    problem: str
    remedy: str
    command: str = ""


def command(words: str, *operands: object, **options: object) -> str:
    """`streamlog WORDS OPERANDS --OPTION VALUE`, also for names that begin with a hyphen."""
    names = list(map(str, operands))
    flags = [
        each
        for key, value in options.items()
        for each in (f"--{key.replace('_', '-')}", str(value))
    ]
    hyphen = any(name.startswith("-") for name in names)
    rest = [*flags, "--", *names] if hyphen else [*names, *flags]
    return shlex.join(["streamlog", *words.split(), *rest])


def first_of(names: Iterable[object]) -> str:
    """Some of them, so that a sentence stays short."""
    texts = list(map(str, names))
    return ", ".join([*texts[:NAMED_MAX], *(["..."] if len(texts) > NAMED_MAX else [])])


def nodes_named(node_ids: Iterable[int]) -> str:
    """Node 1, or nodes 1, 2."""
    ids = list(node_ids)
    return f"{'nodes' if ids[1:] else 'node'} {first_of(ids)}"
