"""Defines the setting types for a machine that runs nodes: its name, process count and node ids."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from streamlog.model.hosts import HOST_NAME_PATTERN
from streamlog.model.settings.setting import Setting, invalid_value_error

AUTO: Final = "auto"
PROCESSES_MAX: Final = 64
NODE_ID_STEP: Final = 1_000


@dataclass(frozen=True, slots=True)
class HostNameSetting(Setting[str]):
    """A setting that holds the name of a host, or is empty."""

    @property
    def allowed_values(self) -> str:
        return (
            "at most 253 letters, digits, dots, hyphens and underscores that begin with a letter or"
            " digit and are not a number"
        )

    def check(self, value: object) -> str:
        if not isinstance(value, str) or (value and not HOST_NAME_PATTERN.fullmatch(value)):
            raise invalid_value_error(self.key, value, self.allowed_values)
        return value


@dataclass(frozen=True, slots=True)
class ProcessCountSetting(Setting[str]):
    """A setting that holds the number of node processes to run on a host, or "auto"."""

    @property
    def allowed_values(self) -> str:
        return f"1 to {PROCESSES_MAX}, or {AUTO}"

    def check(self, value: object) -> str:
        if str(value) not in (AUTO, *map(str, range(1, PROCESSES_MAX + 1))):
            raise invalid_value_error(self.key, value, self.allowed_values)
        return str(value)


@dataclass(frozen=True, slots=True)
class NodeIdsSetting(Setting[tuple[int, ...]]):
    """A setting that holds node ids, written as "4,5,6"."""

    @property
    def allowed_values(self) -> str:
        return f"at most {PROCESSES_MAX - 1} distinct, comma-separated ids from 1 to {2**31 - 1}"

    def parse(self, text: str) -> tuple[int, ...]:
        parts = text.split(",") if text else []
        if not all(re.fullmatch(r" *[0-9]{1,10} *", part) for part in parts):
            raise invalid_value_error(self.key, text, self.allowed_values)
        return self.check(tuple(map(int, parts)))

    def check(self, value: object) -> tuple[int, ...]:
        if not isinstance(value, tuple):
            raise invalid_value_error(self.key, value, self.allowed_values)
        valid_node_ids = {
            node_id for node_id in value if isinstance(node_id, int) and 1 <= node_id < 2**31
        }
        if not len(value) == len(valid_node_ids) < PROCESSES_MAX:
            raise invalid_value_error(self.key, ",".join(map(str, value)), self.allowed_values)
        return value

    def format(self, value: object) -> str:
        return ",".join(map(str, self.check(value)))


def default_node_ids(first_node_id: int, count: int) -> list[int]:
    """Return default ids for `count` nodes that run on one host, such as 2, 1002 and 2002."""
    return [first_node_id + index * NODE_ID_STEP for index in range(count)]
