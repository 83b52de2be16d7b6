"""Checks the permissions of work that the cluster does on a user's behalf.

A queue stores dead letters, and a scheduled message is sent, long after the call that asked for it
has ended. Such work remembers its owner, and it is held while the owner lacks a permission that it
needs.
"""

from __future__ import annotations

from replication.ports import IncomingCall
from streamlog.access.permit import UserPermit
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import (
    OIDC_PREFIX,
    USER_PREFIX,
    Operation,
    ResourceType,
    describe_resource,
)
from streamlog.queues.v1.owner_pb2 import Owner


def owner_of(call: IncomingCall) -> Owner | None:
    """Return the calling user as an `Owner`, to be stored with work that later runs on its behalf.

    Return None if the caller is a node, or has not logged in.
    """
    if not isinstance(call.permit, UserPermit):
        return None
    identity = call.permit.identity
    return Owner(user=identity.user, given_roles=identity.given_roles)


def why_owner_denied(
    view: ClusterView,
    owner: Owner | None,
    operation: Operation,
    resource_type: ResourceType,
    name: str,
) -> str:
    """Check the ACLs of the user on whose behalf background work runs, such as dead-lettering.

    Return why that user may not perform the operation now, or "" if it may. Work without an owner is
    always allowed, because it was set up without a login, or by an older release.
    """
    if owner is None or not owner.user:
        return ""
    policy = view.policy
    if owner.user not in policy.users and not owner.user.startswith(OIDC_PREFIX):
        return f"the owner {USER_PREFIX}{owner.user} has been deleted"
    principals = policy.principals_of(owner.user, owner.given_roles)
    if policy.decide(principals, operation, resource_type, name).allowed:
        return ""
    resource = describe_resource(resource_type, name)
    return f"the owner {USER_PREFIX}{owner.user} may not {operation.name} {resource}"
