"""How the gRPC server is set up: every option that matters, in one place, none left to a default.
Channels are set up in `streamlog/client/connections/grpc_transport.py`.

| choice | why |
|---|---|
| `so_reuseport` off | else two servers bind one port, and each gets half of the connections |
| compression off | payloads are compressed by their producers; and no inflation before a check |
| keepalive | a peer whose machine vanished is noticed, also when nothing is sent |
| bounded connections | a further one is closed at once, before it takes what files need |
"""

from __future__ import annotations

MESSAGE_BYTES_MAX = 64 << 20
"""Largest message unless the caller says otherwise: whatever is stored can be sent."""
MESSAGE_SLACK_BYTES = 64 << 10
"""On top of the largest message, so that its sender need not count every header byte."""
STREAMS_PER_CONNECTION_MAX = 1_000
CALLS_MAX = 10_000
"""Calls under way on one server; a further one ends with RESOURCE_EXHAUSTED. Where callers must log
in, it is divided among the users, and the server has room for the reserve above it."""
CONNECTIONS_MAX = 1_000_000
"""Unless the caller says otherwise, who knows how many descriptors there are."""
HANDSHAKE_TIMEOUT_MS = 120_000
"""gRPC's own, unless the caller says otherwise; for TLS and the preface of HTTP/2."""
METADATA_BYTES_MAX = 64 << 10
"""It has room for the longest token. A call with more metadata may be refused."""
KEEPALIVE_INTERVAL_MS = 10_000
KEEPALIVE_TIMEOUT_MS = 5_000
PING_INTERVAL_MIN_MS = 5_000
IDENTITY_ONLY = 1
"""Bit set of compression algorithms."""

Options = tuple[tuple[str, int | str], ...]


def server_options(
    message_bytes_max: int,
    connections_max: int = CONNECTIONS_MAX,
    handshake_timeout_ms: int = HANDSHAKE_TIMEOUT_MS,
) -> Options:
    """Options of a server that takes and sends messages up to so many bytes."""
    return (
        ("grpc.max_receive_message_length", message_bytes_max + MESSAGE_SLACK_BYTES),
        ("grpc.max_send_message_length", message_bytes_max + MESSAGE_SLACK_BYTES),
        ("grpc.max_metadata_size", METADATA_BYTES_MAX),
        ("grpc.absolute_max_metadata_size", METADATA_BYTES_MAX + (8 << 10)),
        ("grpc.compression_enabled_algorithms_bitset", IDENTITY_ONLY),
        ("grpc.keepalive_time_ms", KEEPALIVE_INTERVAL_MS),
        ("grpc.keepalive_timeout_ms", KEEPALIVE_TIMEOUT_MS),
        ("grpc.keepalive_permit_without_calls", 1),
        ("grpc.http2.max_pings_without_data", 0),
        ("grpc.max_allowed_incoming_connections", connections_max),
        ("grpc.server_handshake_timeout_ms", handshake_timeout_ms),
        ("grpc.so_reuseport", 0),
        ("grpc.max_concurrent_streams", STREAMS_PER_CONNECTION_MAX),
        ("grpc.http2.min_ping_interval_without_data_ms", PING_INTERVAL_MIN_MS),
    )
