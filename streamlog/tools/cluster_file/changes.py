"""Defines the parts of a plan: the changes that the user sees, and the calls that make them."""

from __future__ import annotations

import json
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal

from streamlog.model.settings.setting import Setting, format_for_display


@dataclass(frozen=True, slots=True)
class FieldChange:
    """The old and the new value of one field that `apply` changes. An absent value is None."""

    name: str
    before: Any
    after: Any
    show: Callable[[Any], str] = field(default=str, compare=False)
    """Formats either value for people."""

    def __str__(self) -> str:
        new_value_text = "(removed)" if self.after is None else self.show(self.after)
        old_value_prefix = "" if self.before is None else f"{self.show(self.before)} -> "
        return f"{self.name}: {old_value_prefix}{new_value_text}"


@dataclass(frozen=True, slots=True)
class LayoutChange:
    """The creation, alteration or deletion of one topic, queue, ACL or quota, as the user sees it."""

    action: Literal["create", "alter", "delete"]
    kind: Literal["topic", "queue", "acl", "quota"]
    name: str
    line: int = 0
    """The line of the file that asks for the change, or 0 for a deletion."""
    differences: Sequence[FieldChange] = ()
    losses: Sequence[str] = ()
    """The ways in which the change can lose records or messages."""
    warnings: Sequence[str] = ()
    obstacle: str = ""
    """Why the change cannot be made, or "" if it can.

    An impossible change still counts as a difference between the cluster and the file.
    """

    def __str__(self) -> str:
        return f"{self.action} {self.kind} {self.name}"


@dataclass(frozen=True, slots=True, eq=False)
class PlanStep:
    """One admin call of `streamlog apply`, with the changes that it makes atomically."""

    changes: Sequence[LayoutChange]
    apply: Callable[[], Awaitable[object]]
    validate: Callable[[], Awaitable[object]] | None = None
    """A dry run that asks the cluster whether it would accept this step's admin call.

    It is None for the deletion of a topic or a queue, which has no dry run.
    """

    def __str__(self) -> str:
        return str(self.changes[0]) if len(self.changes) == 1 else "change the ACLs and quotas"


def as_json(value: object) -> str:
    """Format a value as JSON on one line, to show it in a plan."""
    return json.dumps(value, ensure_ascii=False)


def setting_differences(
    definitions: Mapping[str, Setting[Any]],
    old_settings: Mapping[str, str] | None,
    new_settings: Mapping[str, str],
) -> list[FieldChange]:
    """Return the settings whose values differ. A missing setting counts as its default.

    `old_settings` is None for a new topic or queue.
    """

    def difference(key: str) -> FieldChange:
        setting = definitions[key]

        def value(settings: Mapping[str, str]) -> object:
            return setting.parse(settings[key]) if key in settings else setting.default

        def show(value: object) -> str:
            return format_for_display(definitions, key, setting.format(value)) or '""'

        return FieldChange(
            key, None if old_settings is None else value(old_settings), value(new_settings), show
        )

    differences = map(difference, sorted({*(old_settings or ()), *new_settings}))
    return [change for change in differences if change.before != change.after]
