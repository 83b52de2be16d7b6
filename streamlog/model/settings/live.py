"""Holds the settings of a running node, and applies changes to those that are marked `live`.

Read `LiveSettings.current` on each use instead of keeping a copy. A setting that is not `live` keeps
its value until the node restarts.

Invariant: `current` is always a valid `NodeConfig`, and it is replaced atomically.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace

from streamlog.model.settings.node import NODE_SETTINGS, NodeConfig
from streamlog.model.settings.setting import field_name_of


@dataclass(frozen=True, slots=True)
class SettingsChange:
    """The outcome of reloading a node's settings: which took effect, and which need a restart.

    Each mapping holds the new values as text, by key.
    """

    changed: dict[str, str]
    """The settings that have taken effect."""
    need_restart: dict[str, str]
    """The settings that differ, but take effect only at the next start."""


class LiveSettings:
    """The current settings of a running node."""

    def __init__(self, config: NodeConfig) -> None:
        self._current = config
        self._listeners: list[Callable[[NodeConfig], None]] = []

    @property
    def current(self) -> NodeConfig:
        """The settings that are in effect at this moment."""
        return self._current

    def on_change(self, listener: Callable[[NodeConfig], None]) -> None:
        """Call `listener` with the complete new settings after each change."""
        self._listeners.append(listener)

    def apply(self, new_config: NodeConfig) -> SettingsChange:
        """Adopt the settings of `new_config` that can change at runtime, and report which need a restart.

        Raises StreamlogError(INVALID_CONFIG), and changes nothing, if the new values conflict with the
        settings that cannot change.
        """
        changed_settings: dict[str, str] = {}
        restart_only_changes: dict[str, str] = {}
        new_values_by_field: dict[str, object] = {}
        for key, setting in NODE_SETTINGS.items():
            value = getattr(new_config, field_name_of(key))
            if value == getattr(self._current, field_name_of(key)):
                continue
            if setting.live:
                changed_settings[key] = setting.format(value)
                new_values_by_field[field_name_of(key)] = value
            else:
                restart_only_changes[key] = setting.format(value)
        if changed_settings:
            self._current = replace(self._current, **new_values_by_field)  # type: ignore[arg-type]
            for listener in self._listeners:
                listener(self._current)
        return SettingsChange(changed_settings, restart_only_changes)
