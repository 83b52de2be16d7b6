"""Describes what an import of RabbitMQ's definitions will create, and what it must leave out."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from streamlog.model.access.entries import AccessEntry

DEFINITION_KINDS: Final = ("virtual host", "exchange", "queue", "binding", "user", "ACL")
"""The kinds of object that an import from RabbitMQ creates, in the order of their creation."""


@dataclass(slots=True, eq=False)
class RabbitImportStep:
    """One virtual host, exchange, queue, binding, user or ACL to import, with its outcome.

    A user or an ACL is in `entry`. The others have `options`, the arguments for their admin method.
    """

    kind: str
    label: str
    options: dict[str, Any] = field(default_factory=dict)
    entry: AccessEntry | None = None
    state: Literal["new", "existing", "created", "failed"] = "new"
    error: str = ""


@dataclass(slots=True)
class RabbitImportPlan:
    """The objects that an import from RabbitMQ will create, and its warnings for the operator."""

    steps: list[RabbitImportStep] = field(default_factory=list)
    remarks: dict[str, dict[str, None]] = field(default_factory=dict)
    """The import's warnings. Each explanation maps to the labels of the objects that it concerns.

    The inner dict is used as an ordered set.
    """
    has_policies: bool = False
    """Whether a RabbitMQ policy gives a queue or an exchange a setting that can become an argument."""

    def add_remark(self, explanation: str, subject: str) -> None:
        """Warn in the import's report that `subject` is left out, or will behave differently."""
        self.remarks.setdefault(explanation, {})[subject] = None

    def retract_remarks(self, explanation: str, subjects: Iterable[str]) -> None:
        """Remove a warning from the report for those subjects to which it turned out not to apply."""
        remaining_subjects = self.remarks.get(explanation, {})
        for subject in subjects:
            remaining_subjects.pop(subject, None)
        if not remaining_subjects:
            self.remarks.pop(explanation, None)


def label_of(kind: str, definition: dict[str, Any]) -> str:
    """Return a name for a definition in the report, such as "queue 'orders' in '/'"."""
    return f"{kind} {definition['name']!r} in {definition['vhost']!r}"
