"""Implements gRPC server reflection, so that tools such as `grpcurl` need no proto files.

It is served under both names of the protocol, whose messages are identical on the wire.
"""

from __future__ import annotations

from collections.abc import Sequence

from google.protobuf.message import DecodeError
from grpc_reflection.v1alpha import reflection, reflection_pb2

from replication.ports import CallFailed, ServerStream, Service, StatusCode

SERVICE_NAMES = (
    "grpc.reflection.v1.ServerReflection",
    "grpc.reflection.v1alpha.ServerReflection",
)


class ReflectionService:
    """Implements gRPC server reflection, with which tools discover the node's public services."""

    def __init__(self, services: Sequence[str]) -> None:
        """Expose the services with these full names. Protobuf's default pool must know them."""
        self._servicer = reflection.ReflectionServicer(services)

    def services(self) -> Sequence[Service]:
        """Return the reflection handlers as `Service` objects that a gRPC listener can serve."""
        return [
            Service(name, {}, {"ServerReflectionInfo": self._handle_reflection_stream})
            for name in SERVICE_NAMES
        ]

    async def _handle_reflection_stream(self, stream: ServerStream) -> None:
        while (data := await stream.receive()) is not None:
            try:
                request = reflection_pb2.ServerReflectionRequest.FromString(data)
            except DecodeError as error:
                raise CallFailed(
                    StatusCode.INVALID_ARGUMENT, "not a ServerReflectionRequest"
                ) from error
            for answer in self._servicer.ServerReflectionInfo(iter((request,)), None):
                await stream.send(answer.SerializeToString())
