"""Sets the options of the gRPC server explicitly, so that none that matters depends on a default.

The options of client channels are in `streamlog/client/connections/grpc_transport.py`.

| choice | reason |
|---|---|
| `so_reuseport` is off. | Otherwise two servers could bind one port, and each would get half the connections. |
| Compression is off. | Producers compress payloads, and nothing should be decompressed before it is validated. |
| Keepalive is on. | It detects a vanished peer even when nothing is being sent. |
| Connections are limited. | Excess connections would use up the descriptors that files need. |
"""

from __future__ import annotations

MESSAGE_BYTES_MAX = 64 << 20
"""The default limit on a message's size. Anything that can be stored fits within it."""
MESSAGE_SLACK_BYTES = 64 << 10
"""An allowance on top of the message limit, so that senders need not count every header byte."""
STREAMS_PER_CONNECTION_MAX = 1_000
CALLS_MAX = 10_000
"""The most concurrent calls per gRPC server. Further calls fail with RESOURCE_EXHAUSTED.

If callers must log in, the limit is divided among the users. The server then accepts somewhat more
calls in total: see CALLS_WITH_LOGINS_MAX.
"""
CONNECTIONS_MAX = 1_000_000
"""The default limit on connections. Callers that know the descriptor limit pass a lower one."""
HANDSHAKE_TIMEOUT_MS = 120_000
"""gRPC's own default timeout for the TLS handshake and the HTTP/2 preface."""
METADATA_BYTES_MAX = 64 << 10
"""The most bytes of gRPC metadata (headers) in a call. The longest bearer token fits within it."""
KEEPALIVE_INTERVAL_MS = 10_000
KEEPALIVE_TIMEOUT_MS = 5_000
PING_INTERVAL_MIN_MS = 5_000
NO_COMPRESSION_BITSET = 1
"""The bit set of compression algorithms that allows only uncompressed messages."""

GrpcOptions = tuple[tuple[str, int | str], ...]


def server_options(
    message_bytes_max: int,
    connections_max: int = CONNECTIONS_MAX,
    handshake_timeout_ms: int = HANDSHAKE_TIMEOUT_MS,
) -> GrpcOptions:
    """Return the gRPC options for a server whose messages have at most `message_bytes_max` bytes."""
    return (
        ("grpc.max_receive_message_length", message_bytes_max + MESSAGE_SLACK_BYTES),
        ("grpc.max_send_message_length", message_bytes_max + MESSAGE_SLACK_BYTES),
        ("grpc.max_metadata_size", METADATA_BYTES_MAX),
        ("grpc.absolute_max_metadata_size", METADATA_BYTES_MAX + (8 << 10)),
        ("grpc.compression_enabled_algorithms_bitset", NO_COMPRESSION_BITSET),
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
