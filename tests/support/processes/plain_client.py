"""A client that has nothing but what any gRPC library generates."""

from __future__ import annotations

from typing import Any, Final, Self

import grpc.aio

from streamlog.v1.record_service_pb2 import (
    PublishRequest,
    PublishResponse,
    SubscribeRequest,
    SubscribeResponse,
)

SERVICE: Final = "/streamlog.v1.RecordService/"
GRPC_DEFAULT_BYTES: Final = 4 << 20
"""Largest message that is received unless the client says otherwise."""


class Stub:
    """What a generated stub does, on one node."""

    def __init__(self, address: str, message_bytes_max: int = GRPC_DEFAULT_BYTES) -> None:
        self._channel = grpc.aio.insecure_channel(
            address, options=(("grpc.max_receive_message_length", message_bytes_max),)
        )
        self.publish: Any = self._channel.unary_unary(
            SERVICE + "Publish", PublishRequest.SerializeToString, PublishResponse.FromString
        )
        self.publish_stream: Any = self._channel.stream_stream(
            SERVICE + "PublishStream", PublishRequest.SerializeToString, PublishResponse.FromString
        )
        self.subscribe: Any = self._channel.unary_stream(
            SERVICE + "Subscribe", SubscribeRequest.SerializeToString, SubscribeResponse.FromString
        )

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._channel.close()
