"""Reports the operations that a user may perform on a resource, as the bit field of KIP-430."""

from __future__ import annotations

from typing import Final

from replication.ports import Call
from streamlog.access.permit import UserPermit
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import ANY, OPERATIONS, Operation, ResourceType

DESCRIBE_CONFIGS: Final = 10
"""The number of a Kafka operation that is part of DESCRIBE here."""


def authorized_operations(
    view: ClusterView, call: Call, resource_type: ResourceType, name: str = ANY
) -> int:
    """Return the bit field. Operations have the same numbers in both protocols."""
    allowed = list(OPERATIONS[resource_type])
    if isinstance(call.permit, UserPermit):
        policy, identity = view.policy, call.permit.identity
        user = policy.principals_of(identity.user, identity.given_roles)
        allowed = [op for op in allowed if policy.decide(user, op, resource_type, name).allowed]
    bits = sum(1 << each for each in allowed)
    if Operation.DESCRIBE in allowed:
        bits |= 1 << DESCRIBE_CONFIGS
    return bits
