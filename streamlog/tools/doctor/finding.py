"""Defines the doctor's findings, and the helpers that checks use to phrase them."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, NamedTuple

NAMES_LISTED_MAX: Final = 5
"""The most partitions, topics or nodes that one sentence lists by name."""


class Severity(StrEnum):
    """How urgent a finding is. The members are listed worst first."""

    CRITICAL = "critical"
    """Clients are failing now."""
    WARNING = "warning"
    """An application is behind, or one more failure would do harm."""
    NOTICE = "notice"
    """The condition may be intended."""

    def is_at_least(self, threshold: Severity) -> bool:
        """Return whether this severity is as bad as `threshold`, or worse."""
        severities_worst_first = list(Severity)
        return severities_worst_first.index(self) <= severities_worst_first.index(threshold)


@dataclass(frozen=True, slots=True)
class Finding:
    """One problem of a cluster, with its impact and its remedy.

    The texts may quote what clients have sent, so escape them before you display them.
    """

    severity: Severity
    check: str
    """The stable name of the check that found the problem, such as "disk_full"."""
    problem: str
    impact: str
    """Why the problem matters."""
    remedy: str
    command: str
    """A shell command that fixes or investigates the problem, or an empty string.

    A command that loses data asks for confirmation first, or only shows a preview.
    """


class Symptom(NamedTuple):
    """A problem as a check function reports it, with a remedy and an optional shell command.

    `run_checks` adds the check's name, severity and impact to make it a `Finding`.
    """

    problem: str
    remedy: str
    command: str = ""


def command(words: str, *operands: object, **options: object) -> str:
    """Return the shell command `streamlog WORDS OPERANDS --OPTION VALUE`.

    If an operand begins with a hyphen, the operands come last, after `--`.
    """
    operand_texts = list(map(str, operands))
    option_arguments = [
        argument
        for key, value in options.items()
        for argument in (f"--{key.replace('_', '-')}", str(value))
    ]
    has_leading_hyphen = any(name.startswith("-") for name in operand_texts)
    arguments = (
        [*option_arguments, "--", *operand_texts]
        if has_leading_hyphen
        else [*operand_texts, *option_arguments]
    )
    return shlex.join(["streamlog", *words.split(), *arguments])


def join_first_names(names: Iterable[object]) -> str:
    """Join the first NAMES_LISTED_MAX names with commas, and add "..." if there are more."""
    texts = list(map(str, names))
    return ", ".join(
        [*texts[:NAMES_LISTED_MAX], *(["..."] if len(texts) > NAMES_LISTED_MAX else [])]
    )


def nodes_phrase(node_ids: Iterable[int]) -> str:
    """Return a phrase such as "node 1" or "nodes 1, 2"."""
    ids = list(node_ids)
    return f"{'nodes' if ids[1:] else 'node'} {join_first_names(ids)}"
