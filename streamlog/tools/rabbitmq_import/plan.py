"""Describes what an import will create, and what it cannot take over."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final, Literal

from streamlog.model.access.entries import AccessEntry

DEFINITION_KINDS: Final = ("virtual host", "exchange", "queue", "binding", "user", "ACL")
"""Things are created in this order."""


@dataclass(slots=True, eq=False)
class RabbitImportStep:
    """One definition to create. It has either the `options` of an admin method, or an access `entry`."""

    kind: str
    label: str
    options: dict[str, Any] = field(default_factory=dict)
    entry: AccessEntry | None = None
    state: Literal["new", "existing", "created", "failed"] = "new"
    error: str = ""


@dataclass(slots=True)
class RabbitImportPlan:
    """The steps of an import, and its report."""

    steps: list[RabbitImportStep] = field(default_factory=list)
    remarks: dict[str, dict[str, None]] = field(default_factory=dict)
    """The subjects that need the operator's attention, grouped by their explanation."""
    has_policies: bool = False
    """Whether a policy sets something that an argument could set instead."""

    def add_remark(self, explanation: str, subject: str) -> None:
        """Report something that is left out, or that will behave differently."""
        self.remarks.setdefault(explanation, {})[subject] = None

    def retract_remarks(self, explanation: str, subjects: Iterable[str]) -> None:
        """Take back remarks that do not apply to this cluster."""
        remaining = self.remarks.get(explanation, {})
        for each in subjects:
            remaining.pop(each, None)
        if not remaining:
            self.remarks.pop(explanation, None)


def label_of(kind: str, item: dict[str, Any]) -> str:
    """Name an item of a virtual host for the report."""
    return f"{kind} {item['name']!r} in {item['vhost']!r}"
