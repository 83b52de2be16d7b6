"""Serves FindCoordinator, which returns the node that coordinates a consumer group."""

from __future__ import annotations

import asyncio

from streamlog.model.errors import StreamlogError
from streamlog.model.settings.address import host_of, port_of
from streamlog.protocols.kafka.api import Request
from streamlog.protocols.kafka.errors import ErrorCode, code_of, no_transactions
from streamlog.protocols.kafka.messages.find_coordinator import (
    Coordinator,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
)
from streamlog.v1 import group_service_pb2 as pb

_GROUP, _TRANSACTION = 0, 1


async def find_coordinator(request: Request[FindCoordinatorRequest]) -> FindCoordinatorResponse:
    """Find the coordinator of one key, or of several from version 4 on."""
    if request.version >= 4:
        keys = request.body.coordinator_keys
        return FindCoordinatorResponse(coordinators=[await _find(request, key) for key in keys])
    one = await _find(request, request.body.key)
    return FindCoordinatorResponse(
        0, one.error_code, one.error_message, one.node_id, one.host, one.port
    )


async def _find(request: Request[FindCoordinatorRequest], key: str) -> Coordinator:
    def nobody(code: ErrorCode, message: str) -> Coordinator:
        return Coordinator(key, -1, "", -1, code, message)

    await asyncio.sleep(0)  # A request may have thousands of keys.
    if (key_type := request.body.key_type) == _TRANSACTION:
        return nobody(*no_transactions(request.software))
    if key_type != _GROUP:
        return nobody(
            ErrorCode.INVALID_REQUEST, f"key type {key_type} is not supported: use 0 (group)"
        )
    try:
        found = await request.native(
            "FindCoordinator", pb.FindCoordinatorRequest(group=key), pb.FindCoordinatorResponse
        )
    except StreamlogError as error:
        later = error.reason.info.retriable
        return nobody(
            ErrorCode.COORDINATOR_NOT_AVAILABLE if later else code_of(error), error.message
        )
    if not (address := found.leader_address):
        return nobody(
            ErrorCode.COORDINATOR_NOT_AVAILABLE,
            f"the coordinator is being elected, or has no listener {request.call.listener!r}",
        )
    return Coordinator(key, found.leader_node_id, host_of(address), port_of(address))
