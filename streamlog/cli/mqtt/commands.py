"""Declares the `streamlog mqtt` command group, with its subcommands."""

from __future__ import annotations

from streamlog.cli.command import CommandGroup
from streamlog.cli.mqtt import bindings, retained, sessions

MQTT = CommandGroup(
    "mqtt",
    "Connect MQTT to topics, and manage its sessions.",
    *bindings.COMMANDS,
    sessions.COMMANDS,
    retained.COMMANDS,
)
