"""Finds the coordinator of a consumer group or a transactional id, and follows it when it moves.

Any node can name the coordinator, and a former coordinator names its successor. Addresses are
cached per name, so most calls need one round trip.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from google.protobuf.message import Message

from streamlog.client.connections.backoff import RetryBudget
from streamlog.client.connections.cluster_metadata import ClusterMetadata
from streamlog.client.connections.connection import NodeConnection, ResponseT
from streamlog.client.errors import ClientError, ConnectionLost, no_leader_error
from streamlog.model.errors import DEADLINE_EXCEEDED, UNAVAILABLE, Reason
from streamlog.v1.group_service_pb2 import FindCoordinatorRequest, FindCoordinatorResponse
from streamlog.v1.transaction_service_pb2 import (
    FindTransactionCoordinatorRequest,
    FindTransactionCoordinatorResponse,
)

GROUP_SERVICE: Final = "/streamlog.v1.GroupService/"
CACHED_COORDINATORS_MAX: Final = 1_000
"""The most coordinators that are cached."""
_TRANSIENT_REASONS: Final = (
    Reason.OVERLOADED.name,
    Reason.QUOTA_EXCEEDED.name,
    Reason.SESSION_EXPIRED.name,
)


class CoordinatorRouter:
    """Sends requests to a consumer group's coordinator, and finds the coordinator again when it moves."""

    def __init__(self, metadata: ClusterMetadata) -> None:
        self._metadata = metadata
        self._addresses: dict[str, str] = {}
        """The address of each consumer group's coordinator."""

    async def find_coordinator(self, group: str) -> NodeConnection:
        """Return a connection to the last known coordinator, asking a node if none is cached.

        Raises ConnectionLost, or a ClientError with INVALID_GROUP_NAME or LEADER_NOT_AVAILABLE.
        """
        address = self._addresses.get(group)
        if address is None:
            address = await self._look_up_address(group)
            self._cache_address(group, address)
        return self._metadata.connections.to(address)

    async def _look_up_address(self, name: str) -> str:
        response = await self._metadata.call_any_node(
            FindCoordinatorRequest(group=name), FindCoordinatorResponse, idempotent=True
        )
        if not response.leader_address:
            raise no_leader_error(f"no coordinator of group {name} is known now")
        return response.leader_address

    def on_call_failed(self, group: str, error: ClientError) -> None:
        """Forget a group's cached coordinator after an error, or cache the successor that it names."""
        self._addresses.pop(group, None)
        if error.reason == Reason.NOT_LEADER.name and error.metadata.get("leader_address"):
            self._cache_address(group, error.metadata["leader_address"])

    async def call(
        self,
        group: str,
        request: Message,
        response: type[ResponseT],
        *,
        idempotent: bool = True,
        on_failure: Callable[[ClientError], None] | None = None,
    ) -> ResponseT:
        """Send a request to the group's coordinator, and retry until the total timeout.

        With `idempotent=False`, a call that may have taken effect is not retried. `on_failure` gets
        the error of each attempt that had found a coordinator. Raises the
        coordinator's refusal, or the last failure to reach it.
        """
        policy = self._metadata.policy
        retry_budget = RetryBudget(self._metadata.environment, policy.total_timeout_ms)
        while True:
            connection = None
            try:
                connection = await self.find_coordinator(group)
                pending_response = connection.unary(
                    request,
                    response,
                    min(max(retry_budget.remaining_ms, 1), policy.request_timeout_ms),
                )
                return await (
                    connection.watch.wait(pending_response) if idempotent else pending_response
                )
            except ClientError as error:
                if on_failure is not None and connection is not None:
                    on_failure(error)
                if not is_worth_retrying(error) or (error.indefinite and not idempotent):
                    raise
                self.on_call_failed(group, error)
                if not await retry_budget.pause(error.retry_after_ms):
                    raise

    def _cache_address(self, group: str, address: str) -> None:
        if len(self._addresses) >= CACHED_COORDINATORS_MAX:
            del self._addresses[next(iter(self._addresses))]
        self._addresses[group] = address


class TransactionCoordinatorRouter(CoordinatorRouter):
    """Sends requests to a transactional id's coordinator, and finds it again when it moves."""

    async def _look_up_address(self, name: str) -> str:
        response = await self._metadata.call_any_node(
            FindTransactionCoordinatorRequest(transactional_id=name),
            FindTransactionCoordinatorResponse,
            idempotent=True,
        )
        if not response.leader_address:
            raise no_leader_error(f"no coordinator of transactional id {name} is known now")
        return response.leader_address


def is_worth_retrying(error: ClientError) -> bool:
    """Return whether a failed call to a coordinator should be retried automatically.

    Some retriable errors last until someone acts, such as a consumer group that still has members. Those
    are not retried.
    """
    if not error.retriable:
        return False
    return error.code in {UNAVAILABLE, DEADLINE_EXCEEDED} or (
        isinstance(error, ConnectionLost) or error.reason in _TRANSIENT_REASONS
    )
