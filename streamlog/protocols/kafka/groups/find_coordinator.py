"""Serves FindCoordinator, which returns the node that coordinates a consumer group or a transactional id."""

from __future__ import annotations

import asyncio

from replication.ports import IncomingCall
from streamlog.access.permit import require_permission
from streamlog.model.access.rules import DESCRIBE_TRANSACTIONS
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.address import host_of, port_of
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.messages.find_coordinator import (
    Coordinator,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
)
from streamlog.v1 import group_service_pb2 as pb

_GROUP_KEY_TYPE = 0
_TRANSACTION_KEY_TYPE = 1


async def find_coordinator(
    node_services: KafkaNodeServices, request: KafkaRequest[FindCoordinatorRequest]
) -> FindCoordinatorResponse:
    """Answer FindCoordinator for a group id or a transactional id. Version 4 and later take several."""
    if request.version >= 4:
        keys = request.body.coordinator_keys
        return FindCoordinatorResponse(
            coordinators=[
                await _find_coordinator_for_key(node_services, request, key) for key in keys
            ]
        )
    coordinator = await _find_coordinator_for_key(node_services, request, request.body.key)
    return FindCoordinatorResponse(
        0,
        coordinator.error_code,
        coordinator.error_message,
        coordinator.node_id,
        coordinator.host,
        coordinator.port,
    )


async def _find_coordinator_for_key(
    node_services: KafkaNodeServices, request: KafkaRequest[FindCoordinatorRequest], key: str
) -> Coordinator:
    def nobody(code: ErrorCode, message: str) -> Coordinator:
        return Coordinator(key, -1, "", -1, code, message)

    await asyncio.sleep(0)  # A request may have thousands of keys.
    if (key_type := request.body.key_type) not in (_GROUP_KEY_TYPE, _TRANSACTION_KEY_TYPE):
        error_message = f"key type {key_type} is not supported: use 0 (group) or 1 (transaction)"
        return nobody(ErrorCode.INVALID_REQUEST, error_message)
    try:
        if key_type == _TRANSACTION_KEY_TYPE:
            node_id, address = await _find_transaction_coordinator(node_services, request.call, key)
        else:
            native_response = await request.call_native(
                "FindCoordinator", pb.FindCoordinatorRequest(group=key), pb.FindCoordinatorResponse
            )
            node_id = native_response.leader_node_id
            address = native_response.leader_address
    except StreamlogError as error:
        is_retriable = error.reason.info.retriable
        return nobody(
            ErrorCode.COORDINATOR_NOT_AVAILABLE if is_retriable else kafka_error_code(error),
            error.message,
        )
    if not address:
        return nobody(
            ErrorCode.COORDINATOR_NOT_AVAILABLE,
            f"the coordinator is being elected, or has no listener {request.call.listener!r}",
        )
    return Coordinator(key, node_id, host_of(address), port_of(address))


async def _find_transaction_coordinator(
    node_services: KafkaNodeServices, call: IncomingCall, transactional_id: str
) -> tuple[int, str]:
    """Return the id and the address of the node that coordinates a transactional id.

    The address is empty if the coordinator is unknown, or lacks the listener that the client uses.
    """
    require_permission(call, DESCRIBE_TRANSACTIONS, transactional_id)
    topic_id, partition_number, _ = await node_services.transactions.routing.locate(
        transactional_id
    )
    leader = node_services.data.leader_calls.leader_of((topic_id, partition_number))
    node = None if leader is None else node_services.cluster.view.node(leader)
    return (-1, "") if node is None else (node.node_id, dict(node.listeners).get(call.listener, ""))
