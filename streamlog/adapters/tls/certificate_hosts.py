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


def hosts_no_longer_covered(config: NodeConfig, current: ServerTls, new: ServerTls) -> list[str]:
    """Return the advertised host names that the `current` certificate covers, but the `new` one does not.

    Only listeners with TLS count. This blocks.
    """
    listeners = (
        each for each in config.client_listeners if each.protocol not in CLEAR_TEXT_PROTOCOLS
    )
    hosts = sorted({host_of(each.advertised) for each in listeners})
    return [
        host
        for host in hosts
        if _is_valid_for_host(current, host) and not _is_valid_for_host(new, host)
    ]


def _is_valid_for_host(tls: ServerTls, host: str) -> bool:
    """Return whether the certificate is valid for this host.

    The check is a handshake in memory, so that wildcards and IP addresses match as they do for clients.
    """
    client = ssl.create_default_context(cadata=tls.chain.decode())
    client.verify_flags = ssl.VERIFY_X509_PARTIAL_CHAIN
    up = ssl.MemoryBIO()
    down = ssl.MemoryBIO()
    try:
        ends = [
            client.wrap_bio(down, up, server_hostname=host),
            tls.context.wrap_bio(up, down, server_side=True),
        ]
        for end in ends * 3:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except (ssl.SSLError, ValueError):
        return False
    return True
