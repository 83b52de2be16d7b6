"""Chooses the messaging listeners of `streamlog dev` and their ports, and describes them."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator
from difflib import get_close_matches
from typing import Final

from streamlog.cli.gateway.pubsub import require_pubsub_extra
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.settings.address import AMQP, GRPC, KAFKA, SERVICEBUS, port_of
from streamlog.model.settings.listener_protocols import APIS, MESSAGING_PORTS, PROTOCOLS
from streamlog.tools.local_cluster import ADMIN, LocalCluster

ALL: Final = "all"
ALWAYS_SERVED_PROTOCOLS: Final = (GRPC, KAFKA, AMQP)
PUBSUB: Final = "pubsub"
"""The name of Google Pub/Sub in `streamlog dev --protocols`.

A gateway in the command's own process serves this protocol, and the nodes do not.
"""
_KNOWN_PROTOCOLS: Final = (*(api.name for api in APIS), PUBSUB)
OPTIONAL_PROTOCOLS_TEXT: Final = (
    ", ".join(name for name in _KNOWN_PROTOCOLS if name not in ALWAYS_SERVED_PROTOCOLS)
    + f" or {ALL}"
)


def chosen_protocols(option_values: Iterable[str]) -> list[str]:
    """Return the APIs to serve, given the values of --protocols. Raises CommandFailed."""
    names = [name.strip().lower() for option in option_values for name in option.split(",")]
    for name in names:
        if name not in (*_KNOWN_PROTOCOLS, ALL):
            raise CommandFailed(
                f"--protocols does not take {name!r}. Use {OPTIONAL_PROTOCOLS_TEXT}.{_unknown_protocol_advice(name)}",
                EXIT_USAGE,
            )
    if PUBSUB in names:  # With `all`, a missing extra is only mentioned.
        require_pubsub_extra()
    return [
        name
        for name in _KNOWN_PROTOCOLS
        if name in (*ALWAYS_SERVED_PROTOCOLS, *names) or ALL in names
    ]


def _unknown_protocol_advice(name: str) -> str:
    if protocol := PROTOCOLS.get(name):
        websocket_note = f" WebSocket comes with {protocol.api.name}." if protocol.websocket else ""
        return websocket_note + (" For TLS, add --secure." if protocol.has_tls else "")
    return "".join(
        f" Did you mean {close_match}?"
        for close_match in get_close_matches(name, _KNOWN_PROTOCOLS, n=1)
    )


def first_ports(node_count: int, start_port: int | None) -> dict[str, int]:
    """Return the port of each messaging listener on the dev cluster's first node, by listener name.

    The ports are numbered from `start_port`. If `start_port` is None, each protocol gets its standard port. A
    listener's port does not depend on which other protocols were chosen.
    """
    if start_port is None:
        return MESSAGING_PORTS
    return {name: start_port + index * node_count for index, name in enumerate(MESSAGING_PORTS)}


def listener_startup_lines(cluster: LocalCluster, connection_options: str) -> Iterator[str]:
    """Yield the lines of the start-up text that give the URLs of the messaging listeners.

    `connection_options` holds the connection options, such as `--bootstrap`, to show in example commands.
    """
    for name, addresses in cluster.listeners.items():
        protocol = PROTOCOLS[name]
        port = port_of(addresses[1])
        clients_label = protocol.api.clients_label + (" on WebSocket" if protocol.websocket else "")
        yield f"{clients_label}: {' '.join(cluster.urls(name).values())}"
        if (requested_port := cluster.first_ports.get(name, port)) != port:
            yield f"  (port {requested_port} is not available)"
        if cluster.secure:
            login_method_text = "with an API key" if name == SERVICEBUS else f"as {ADMIN}"
            yield f"  log in {login_method_text}, and trust the CA {shlex.quote(str(cluster.ca_file))}"
        if name == SERVICEBUS:
            yield f"  connection string: {cluster.servicebus_connection_string}"
            if cluster.secure:  # With TLS, that SDK ignores the port in a connection string.
                endpoint = f"custom_endpoint_address={addresses[1]!r}"
                yield f"  in Python, also pass {endpoint}, transport_type=TransportType.Amqp"
                yield "  for a SharedAccessKey, run: streamlog key create USER --shared-access"
            yield f"  create entities with: streamlog servicebus apply Config.json {connection_options}"
