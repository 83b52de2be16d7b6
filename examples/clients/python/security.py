"""For raw stubs: TLS with STREAMLOG_CA_FILE, and within it the API key of STREAMLOG_TOKEN_FILE.

The client library reads these variables by itself.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path

import grpc

CA_FILE = os.environ.get("STREAMLOG_CA_FILE")
TOKEN_FILE = os.environ.get("STREAMLOG_TOKEN_FILE")


def connect(address: str, options: Sequence[tuple[str, int]]) -> grpc.aio.Channel:
    """A channel to a node."""
    if not CA_FILE:
        return grpc.aio.insecure_channel(address, options)
    tls = grpc.ssl_channel_credentials(Path(CA_FILE).read_bytes())
    return grpc.aio.secure_channel(address, tls, options)


def authorization() -> tuple[tuple[str, str], ...]:
    """Metadata for each call; grpcio's call credentials would start a thread for each."""
    if not (CA_FILE and TOKEN_FILE):
        return ()
    return (("authorization", f"Bearer {Path(TOKEN_FILE).read_text().strip()}"),)
