"""Reports the operations that a user may perform on a resource, as the bit field of KIP-430."""

from __future__ import annotations

from typing import Final

from replication.ports import IncomingCall
from streamlog.access.permit import UserPermit
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import ANY, OPERATIONS_BY_RESOURCE_TYPE, Operation, ResourceType

DESCRIBE_CONFIGS: Final = 10
"""Kafka's code for the ACL operation DESCRIBE_CONFIGS, which streamlog treats as part of DESCRIBE."""


def authorized_operations(
    view: ClusterView, call: IncomingCall, resource_type: ResourceType, name: str = ANY
) -> int:
    """Return the operations that the caller may perform on a resource, as Kafka's bit field (KIP-430).

    No mapping is needed, because streamlog numbers its operations as Kafka does.
    """
    allowed_operations = list(OPERATIONS_BY_RESOURCE_TYPE[resource_type])
    if isinstance(call.permit, UserPermit):
        policy = view.policy
        identity = call.permit.identity
        principals = policy.principals_of(identity.user, identity.given_roles)
        allowed_operations = [
            operation
            for operation in allowed_operations
            if policy.decide(principals, operation, resource_type, name).allowed
        ]
    operation_bits = sum(1 << operation for operation in allowed_operations)
    if Operation.DESCRIBE in allowed_operations:
        operation_bits |= 1 << DESCRIBE_CONFIGS
    return operation_bits
