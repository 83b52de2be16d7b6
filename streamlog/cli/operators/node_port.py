"""Implements `--node-certs-dir`, with which a command connects to the peer port as a node.

This needs no login and no metadata, so it works when the controllers or the admin's password are
lost.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from streamlog.adapters.network import NodeNetwork
from streamlog.adapters.tls.certificates import load_peer_tls
from streamlog.client.transport import TransportChannel
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NodeConfig
from streamlog.protocols.native.records.connector import RemoteChannel


class PeerPortConnector:
    """Connects a client to the nodes' peer ports, and authenticates it with a node's certificate.

    It implements `streamlog.client.transport.Connector`.
    """

    def __init__(self, certs_directory: Path) -> None:
        """Load the certificates in the `certs.dir` of any node of the cluster. Raises CommandFailed."""
        try:
            config = NodeConfig(certs_dir=str(certs_directory))
            self._network = NodeNetwork(replace(config, node_id=load_peer_tls(config).node_id))
        except StreamlogError as error:
            raise CommandFailed(
                f"--node-certs-dir takes the certs.dir of a node, such as certs/node-1: {error.message}",
                EXIT_USAGE,
            ) from error

    def connect(self, address: str) -> TransportChannel:
        """Connect to a node's peer port. `address` is its client address, where it reports that port."""
        return RemoteChannel(self._network.connect(address))
