"""Declares the `streamlog messaging` command group, with its subcommands."""

from __future__ import annotations

from streamlog.cli.command import CommandGroup
from streamlog.cli.messaging import bindings, connections, exchanges, queues, vhosts

MESSAGING = CommandGroup(
    "messaging",
    "Manage AMQP exchanges, queues and connections.",
    vhosts.COMMANDS,
    exchanges.COMMANDS,
    queues.COMMANDS,
    bindings.COMMANDS,
    connections.CONNECTION,
    connections.CONSUMER,
)
