"""Serves AccessService. Changes go to the cluster, and reads use this node's metadata."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import replace
from itertools import islice
from typing import Final

from replication.ports import IncomingCall, Service, StreamHandler
from streamlog.access.permit import UserPermit
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.metadata.access import check_user_exists
from streamlog.cluster.metadata.records import AlterAccess
from streamlog.cluster.metadata.stored_access import entries_from_proto, entries_to_proto
from streamlog.model.access.access_mapping import access_decision_to_proto
from streamlog.model.access.entries import (
    OPERATIONS_BY_RESOURCE_TYPE,
    AccessEntry,
    ResourceType,
    without_secrets,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.serving.handlers import HandlerFactory
from streamlog.serving.page_tokens import decode_token, effective_page_size, encode_token
from streamlog.v1 import access_service_pb2 as pb

ENTRIES_PER_CALL_MAX: Final = 1_000
DECISIONS_MAX: Final = 10_000


class AccessService:
    """Administers users, API keys, roles, ACLs and quotas."""

    def __init__(self, cluster: Cluster, authentication: str, login: StreamHandler) -> None:
        self._cluster = cluster
        self._view = cluster.view
        self._authentication_mode = authentication
        self._login_handler = login

    def service(self, handlers: HandlerFactory) -> Service:
        """Return the gRPC `Service` that maps each AccessService method to its handler."""
        return Service(
            "streamlog.v1.AccessService",
            unary={
                "WhoAmI": handlers.unary_with_call(pb.WhoAmIRequest, self.who_am_i),
                "DescribeAccess": handlers.unary(pb.DescribeAccessRequest, self.describe_access),
                "AlterAccess": handlers.unary_with_call(pb.AlterAccessRequest, self.alter_access),
                "CheckAccess": handlers.unary(pb.CheckAccessRequest, self.check_access),
            },
            streams={"Login": self._login_handler},
        )

    @property
    def _users_and_permissions_by_key(self) -> Mapping[str, AccessEntry]:
        return {} if self._view.state is None else self._view.state.access

    async def who_am_i(self, call: IncomingCall, _: pb.WhoAmIRequest) -> pb.WhoAmIResponse:
        """Return the caller's identity and roles."""
        response = pb.WhoAmIResponse(
            principal=str(call.principal), authentication=self._authentication_mode
        )
        if isinstance(call.permit, UserPermit):
            identity = call.permit.identity
            response.mechanism = identity.mechanism
            response.roles.extend(self._view.policy.roles_of(identity.user, identity.given_roles))
        return response

    async def describe_access(self, request: pb.DescribeAccessRequest) -> pb.DescribeAccessResponse:
        """Return one page of the users, API keys, roles, ACLs and quotas, without their secrets.

        The entries are sorted by key, and paged as in AIP-158.
        """
        page_size = effective_page_size(request.page_size, ENTRIES_PER_CALL_MAX)
        last_listed_key = decode_token(request.page_token, "DescribeAccess") or ""
        entries = self._users_and_permissions_by_key
        remaining_keys = sorted(key for key in entries if key > last_listed_key)
        return pb.DescribeAccessResponse(
            entries=_to_proto_without_secrets(entries[key] for key in remaining_keys[:page_size]),
            next_page_token=encode_token(remaining_keys[page_size - 1])
            if len(remaining_keys) > page_size
            else "",
        )

    async def alter_access(
        self, call: IncomingCall, request: pb.AlterAccessRequest
    ) -> pb.AlterAccessResponse:
        """Add or remove users, API keys, roles, ACLs and quotas, and wait for the nodes to apply that.

        The response lists the nodes that have not confirmed the change. It is in force on all others.
        """
        if not 1 <= (entry_count := len(request.put) + len(request.remove)) <= ENTRIES_PER_CALL_MAX:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"{entry_count} entries in one call, 1 to {ENTRIES_PER_CALL_MAX} are allowed",
            )
        try:
            entries_to_put, entries_to_remove = (
                entries_from_proto(request.put),
                entries_from_proto(request.remove),
            )
        except ValueError as error:
            raise StreamlogError(Reason.INVALID_REQUEST, str(error)) from None
        command = AlterAccess(
            entries_to_put, entries_to_remove, request.replace_users, request.validate_only
        )
        command = replace(command, merge_credentials=request.merge_credentials)
        if isinstance(call.permit, UserPermit) and not request.force:
            identity = call.permit.identity
            command = replace(command, caller=identity.user, caller_roles=identity.given_roles)
        change, metadata_offset = await self._cluster.operations.alter_access(command)
        unconfirmed_node_ids = (
            [] if request.validate_only else await self._cluster.await_metadata(metadata_offset)
        )
        return pb.AlterAccessResponse(
            added=_to_proto_without_secrets(change.added),
            removed=_to_proto_without_secrets(change.removed),
            unconfirmed_node_ids=unconfirmed_node_ids,
        )

    async def check_access(self, request: pb.CheckAccessRequest) -> pb.CheckAccessResponse:
        """Return which operations would be allowed on a resource, and why."""
        if int(request.resource_type) not in OPERATIONS_BY_RESOURCE_TYPE:
            allowed_types = ", ".join(
                f"{resource_type.value} ({resource_type.name.lower()})"
                for resource_type in ResourceType
            )
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"resource_type is {request.resource_type}, it must be one of {allowed_types}",
            )
        resource_type = ResourceType(request.resource_type)
        policy = self._view.policy
        user = request.user
        resource_name = request.name
        if user:
            check_user_exists(self._users_and_permissions_by_key, user)
        decisions = (
            policy.decide(principals, operation, resource_type, resource_name)
            for principals in (
                [policy.principals_of(user)] if user else policy.all_principal_sets()
            )
            for operation in OPERATIONS_BY_RESOURCE_TYPE[resource_type]
        )
        listed_decisions = islice(
            (decision for decision in decisions if user or decision.acl), DECISIONS_MAX
        )
        return pb.CheckAccessResponse(decisions=map(access_decision_to_proto, listed_decisions))


def _to_proto_without_secrets(entries: Iterable[AccessEntry]) -> list[pb.AccessEntry]:
    return entries_to_proto(map(without_secrets, entries))
