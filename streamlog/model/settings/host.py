"""Defines the types of the settings that describe a host."""

from __future__ import annotations

from dataclasses import dataclass

from streamlog.model.hosts import HOST_NAME
from streamlog.model.settings.setting import Setting, refusal


@dataclass(frozen=True, slots=True)
class HostNameSetting(Setting[str]):
    """A setting that holds the name of a host, or nothing."""

    @property
    def allowed(self) -> str:
        return (
            "at most 253 letters, digits, dots, hyphens and underscores that begin with a letter or"
            " digit and are not a number"
        )

    def check(self, value: object) -> str:
        if not isinstance(value, str) or (value and not HOST_NAME.fullmatch(value)):
            raise refusal(self.key, value, self.allowed)
        return value
