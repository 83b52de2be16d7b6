"""Implements SchemaService. Any node accepts a call, and the registry's leader answers it.

The accepting node checks the permissions on the subjects that a request names. The leader checks
those on the subjects that it finds, in a listing or behind an id.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from google.protobuf.message import Message

from replication.ports import IncomingCall, Service
from streamlog.access.owners import owner_of
from streamlog.access.permit import UserPermit
from streamlog.cluster.view import ClusterView, require_cluster_version
from streamlog.coordinators.forwarding import CoordinatorForwarder
from streamlog.model.cluster_version import (
    VERSION_WITH_EXPLICIT_SCHEMA_NUMBERS,
    VERSION_WITH_SCHEMA_REGISTRY,
)
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.shares import SharedLimit
from streamlog.model.subjects import ALL_SUBJECTS, SCHEMA_BYTES_MAX, check_subject_name
from streamlog.partitions.leader_calls import PartitionLeaderCalls
from streamlog.partitions.partition import LocalPartition
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.registry import changes, lookups, queries
from streamlog.registry.context import RegistryCallContext
from streamlog.registry.coordinator import Registry, RegistryCoordinator
from streamlog.registry.state import SchemaContent
from streamlog.serving.error_mapping import parse
from streamlog.serving.handlers import HandlerFactory
from streamlog.v1 import schema_service_pb2 as pb

SERVICE: Final = "streamlog.v1.SchemaService"
REQUEST_BYTES_MAX: Final = 2 * SCHEMA_BYTES_MAX
CALL_OVERHEAD_BYTES: Final = 64 << 10
"""The fixed size that each registry call counts toward `CALLS_BYTES_MAX`, besides its request's size."""
CALLS_BYTES_MAX: Final = 64 << 20
"""The limit on the total size of the calls in progress at the schema registry's leader.

Users share it. It allows about 1,000 small calls.
"""

_HandlerByMethod = dict[str, Callable[[RegistryCallContext, Any], Awaitable[object]]]
_CHANGE_HANDLERS: Final[_HandlerByMethod] = {
    "RegisterSchema": changes.register_schema,
    "ImportSchema": changes.import_schema,
    "DeleteSubjectVersions": changes.delete_versions,
    "AlterSubjectConfig": changes.alter_config,
}
_HANDLERS: Final[_HandlerByMethod] = _CHANGE_HANDLERS | {
    "FindSchema": queries.find_schema,
    "CheckCompatibility": queries.check_compatibility,
    "GetSchema": queries.get_schema,
    "ListSchemaUses": queries.list_schema_uses,
    "ListSubjects": queries.list_subjects,
    "ListSubjectVersions": queries.list_versions,
    "GetSubjectVersion": queries.get_version,
    "ListReferrers": queries.list_referrers,
    "GetSubjectConfig": queries.get_config,
}


class SchemaService(CoordinatorForwarder[RegistryCoordinator]):
    """Forwards calls to the registry's leader, and answers the calls that are forwarded to this node."""

    def __init__(self, view: ClusterView, calls: PartitionLeaderCalls, registry: Registry) -> None:
        super().__init__("schemas", view, calls, registry, VERSION_WITH_SCHEMA_REGISTRY)
        self._parser = registry.parser
        self._request_bytes_limit = SharedLimit(CALLS_BYTES_MAX)
        for method_name in _HANDLERS:
            calls.register_with_owner(
                method_name,
                _message_class(method_name, "Request"),
                partial(self._handle_at_leader, method_name),
            )

    def service(self, handlers: HandlerFactory) -> Service:
        """Return the gRPC service definition, with its handlers, for the node's listeners."""
        unary = {
            name: handlers.unary_of_bytes(partial(self._forward_client_call, name))
            for name in _HANDLERS
        }
        return Service(SERVICE, unary, {})

    async def schema_ids_of(self, subject: str) -> frozenset[int]:
        """Return the schema ids of a subject's versions, except the soft-deleted ones."""
        try:
            response = await self._call_as_node("ListSubjectVersions", subject=subject)
        except StreamlogError as error:
            if error.reason is not Reason.UNKNOWN_SUBJECT:
                raise
            return frozenset()
        return frozenset(version.schema_id for version in response.versions)

    async def fetch_with_references(self, schema_id: int) -> lookups.SchemaWithReferences:
        """Return the schema with an id, and everything that it refers to."""
        contents_by_version: dict[tuple[str, int], SchemaContent] = {}

        async def resolved(schema: pb.Schema) -> SchemaContent:
            content = SchemaContent.from_proto(schema)
            for _, subject, version_number in content.references:
                if (subject, version_number) not in contents_by_version:
                    response = await self._call_as_node(
                        "GetSubjectVersion",
                        subject=subject,
                        version=version_number,
                        include_deleted=True,
                    )
                    contents_by_version[subject, version_number] = await resolved(response.schema)
            return content

        content = await resolved(
            (await self._call_as_node("GetSchema", schema_id=schema_id)).schema
        )
        return lookups.SchemaWithReferences(content, tuple(contents_by_version.items()))

    async def _call_as_node(self, method_name: str, **fields: object) -> Any:
        """Call a registry method on behalf of this node, not of a user, so that no ACLs are checked."""
        return await self._call_registry(
            method_name, _message_class(method_name, "Request")(**fields), None
        )

    async def _call_registry(self, method_name: str, request: Message, owner: Owner | None) -> Any:
        """Send a request to the registry's leader, and return the response.

        The first change creates the registry's topic. Until then, this node answers queries itself, as
        an empty registry would.
        """
        self._check_cluster_version()
        if (
            method_name not in _CHANGE_HANDLERS
            and await self._coordinators.topic.find_existing() is None
        ):
            return await self._handle_at_leader(method_name, None, request, owner)
        registry_partition = await self._partition_of("")
        return await self._call_coordinator(
            registry_partition, method_name, request, _message_class(method_name, "Response"), owner
        )

    async def _forward_client_call(
        self, method_name: str, call: IncomingCall, data: bytes
    ) -> bytes:
        request = parse(_message_class(method_name, "Request"), data)
        request.DiscardUnknownFields()
        _check_request(method_name, request)
        if isinstance(request, pb.RegisterSchemaRequest) and request.version:
            # An older leader would ignore the number.
            require_cluster_version(
                self._view,
                "registrations with a version number",
                VERSION_WITH_EXPLICIT_SCHEMA_NUMBERS,
            )
        try:
            response: Message = await self._call_registry(method_name, request, owner_of(call))
        except StreamlogError as error:
            if error.reason is Reason.PERMISSION_DENIED and isinstance(call.permit, UserPermit):
                call.permit.audit_denial(error)
            raise
        return response.SerializeToString()

    async def _handle_at_leader(
        self,
        method_name: str,
        local_partition: LocalPartition | None,
        request: Message,
        owner: Owner | None,
    ) -> Any:
        leader = None if local_partition is None else self._local_coordinator(local_partition)
        context = RegistryCallContext(leader, self._parser, self._view, owner)
        user = context.user
        size_bytes = CALL_OVERHEAD_BYTES + request.ByteSize()
        if not self._request_bytes_limit.may_take(user, size_bytes):
            error_message = f"the registry has too many calls in progress{self._request_bytes_limit.describe_user_share(user)}"
            raise StreamlogError(Reason.OVERLOADED, error_message, retry_after_ms=100)
        with self._request_bytes_limit.holding(user, size_bytes):
            return await _HANDLERS[method_name](context, request)


def _message_class(method: str, suffix: str) -> type[Message]:
    message_class: type[Message] = getattr(pb, method + suffix)
    return message_class


def _check_request(method: str, request: Any) -> None:
    """Validate a request's subject name and sizes, before it is forwarded to the registry's leader.

    An invalid request thus cannot cause the registry's topic to be created.
    """
    subject = getattr(request, "subject", None)
    if subject is not None and not (subject == ALL_SUBJECTS and method.endswith("Config")):
        check_subject_name(subject)
    if hasattr(request, "schema"):
        lookups.check_size(request.schema.text)
    if (size_bytes := request.ByteSize()) > REQUEST_BYTES_MAX:
        error_message = (
            f"the request has {size_bytes:,} bytes, and at most {REQUEST_BYTES_MAX:,} are allowed"
        )
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
