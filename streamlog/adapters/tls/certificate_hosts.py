"""Finds the advertised hosts that the current certificate covers, but a new certificate does not."""

from __future__ import annotations

import ssl
from contextlib import suppress
from typing import Protocol

from streamlog.model.settings.address import CLEAR_TEXT_PROTOCOLS, host_of
from streamlog.model.settings.node import NodeConfig


class ServerTls(Protocol):
    """A server's certificate chain, and the `ssl.SSLContext` that presents it to clients."""

    @property
    def chain(self) -> bytes:
        """The certificate and its issuers, in PEM."""

    @property
    def context(self) -> ssl.SSLContext:
        """The server's TLS context, which does not ask clients for a certificate."""


def hosts_no_longer_covered(
    config: NodeConfig, current_tls: ServerTls, new_tls: ServerTls
) -> list[str]:
    """Return the advertised host names that the `current_tls` certificate covers, but the `new_tls` one does not.

    Only listeners with TLS count. This blocks.
    """
    listeners = (
        listener
        for listener in config.client_listeners
        if listener.protocol not in CLEAR_TEXT_PROTOCOLS
    )
    hosts = sorted({host_of(listener.advertised) for listener in listeners})
    return [
        host
        for host in hosts
        if _is_valid_for_host(current_tls, host) and not _is_valid_for_host(new_tls, host)
    ]


def _is_valid_for_host(tls: ServerTls, host: str) -> bool:
    """Return whether the certificate is valid for this host.

    The check is a handshake in memory, so that wildcards and IP addresses match as they do for clients.
    """
    client_context = ssl.create_default_context(cadata=tls.chain.decode())
    client_context.verify_flags = ssl.VERIFY_X509_PARTIAL_CHAIN
    client_to_server = ssl.MemoryBIO()
    server_to_client = ssl.MemoryBIO()
    try:
        endpoints = [
            client_context.wrap_bio(server_to_client, client_to_server, server_hostname=host),
            tls.context.wrap_bio(client_to_server, server_to_client, server_side=True),
        ]
        for endpoint in endpoints * 3:
            with suppress(ssl.SSLWantReadError):
                endpoint.do_handshake()
    except (ssl.SSLError, ValueError):
        return False
    return True
