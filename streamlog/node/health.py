"""Implements `grpc.health.v1.Health` on the same ports as the other services.

The empty service name stands for the whole node. Each public service has the node's status.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from google.protobuf.message import DecodeError
from grpc_health.v1 import health_pb2

from replication.ports import CallFailed, IncomingCall, ServerStream, Service, StatusCode

SERVICE_NAME = "grpc.health.v1.Health"
_Response = health_pb2.HealthCheckResponse


class HealthService:
    """Implements gRPC's standard health check. It reports NOT_SERVING until `set_serving` is called."""

    def __init__(self, services: Sequence[str]) -> None:
        """Start as NOT_SERVING. `services` are the full names of the services that callers may check."""
        self._service_names = frozenset(("", *services))
        self._is_serving = False
        self._status_changed = asyncio.Event()

    def set_serving(self, is_serving: bool) -> None:
        """Set the status to SERVING or NOT_SERVING, and notify the clients that are watching it."""
        if is_serving != self._is_serving:
            self._is_serving = is_serving
            change_event = self._status_changed
            self._status_changed = asyncio.Event()
            change_event.set()

    def service(self) -> Service:
        """Return the Check and Watch handlers as a `Service` that a gRPC listener can serve."""
        return Service(SERVICE_NAME, {"Check": self._handle_check}, {"Watch": self._handle_watch})

    async def _handle_check(self, _: IncomingCall, request: bytes) -> bytes:
        name = _parse_service_name(request)
        if name not in self._service_names:
            raise CallFailed(StatusCode.NOT_FOUND, f"no service is named {name[:100]!r}")
        return self._encode_status(name)

    async def _handle_watch(self, stream: ServerStream) -> None:
        """Stream the health status to the client, now and after each change.

        An unknown service gets SERVICE_UNKNOWN instead of an error, as gRPC's health protocol requires.
        """
        request = await stream.receive()
        if request is None:
            raise CallFailed(StatusCode.INVALID_ARGUMENT, "Watch takes one request")
        name = _parse_service_name(request)
        while True:
            change_event = self._status_changed
            await stream.send(self._encode_status(name))
            await change_event.wait()

    def _encode_status(self, name: str) -> bytes:
        if name not in self._service_names:
            status = _Response.SERVICE_UNKNOWN
        else:
            status = _Response.SERVING if self._is_serving else _Response.NOT_SERVING
        return bytes(_Response(status=status).SerializeToString())


def _parse_service_name(request: bytes) -> str:
    try:
        return str(health_pb2.HealthCheckRequest.FromString(request).service)
    except DecodeError as error:
        raise CallFailed(
            StatusCode.INVALID_ARGUMENT, "not a grpc.health.v1.HealthCheckRequest"
        ) from error
