"""Serves DescribeAcls, CreateAcls and DeleteAcls.

A request is applied atomically, because a grant must not take effect without the denial that came
with it. ACLs on subjects are neither listed nor deleted, because Kafka has no such resource.
"""

from __future__ import annotations

import asyncio
from typing import Final, NamedTuple

from streamlog.cluster.metadata.stored_access import entries_to_proto
from streamlog.model.access.entries import ANY, KAFKA_RESOURCE_TYPES, Acl, Operation, ResourceType
from streamlog.model.errors import StreamlogError
from streamlog.protocols.kafka.admin.entries import failed, grouped, invalid
from streamlog.protocols.kafka.api import Parts, Request
from streamlog.protocols.kafka.authorized_operations import DESCRIBE_CONFIGS
from streamlog.protocols.kafka.errors import code_of
from streamlog.protocols.kafka.messages import create_acls as create
from streamlog.protocols.kafka.messages import delete_acls as delete
from streamlog.protocols.kafka.messages import describe_acls as describe
from streamlog.v1.access_service_pb2 import AlterAccessRequest, AlterAccessResponse

CLUSTER_NAME: Final = "kafka-cluster"
FILTER_ANY: Final = 1
"""The value that matches anything in a numeric field of a filter."""
MATCH, LITERAL, PREFIXED = 2, 3, 4
DENY, ALLOW = 2, 3
IDEMPOTENT_WRITE: Final = 12
"""Kafka's operation IDEMPOTENT_WRITE. Every user has this permission, so a grant of it is not stored."""


class _Binding(NamedTuple):
    """An ACL in Kafka's form."""

    resource_type: int
    name: str
    pattern_type: int
    principal: str
    host: str
    operation: int
    permission_type: int


async def describe_acls(
    parts: Parts, request: Request[describe.DescribeAclsRequest]
) -> describe.DescribeAclsResponse:
    """Return the matching ACLs, grouped by resource."""
    found = sorted(each for each in _bindings(parts) if _matches(request.body, each))
    by_resource = grouped(found, lambda each: (each.resource_type, each.name, each.pattern_type))
    resources = []
    for resource, bindings in by_resource.items():
        descriptions = [
            describe.AclDescription(each.principal, each.host, each.operation, each.permission_type)
            for each in bindings
        ]
        resources.append(describe.DescribeAclsResource(*resource, descriptions))
    return describe.DescribeAclsResponse(resources=resources)


async def create_acls(request: Request[create.CreateAclsRequest]) -> create.CreateAclsResponse:
    """Create the ACLs. It is not an error if one already exists."""
    creations = request.body.creations
    if acls := [
        _acl(each)
        for each in creations
        if (each.operation, each.permission_type) != (IDEMPOTENT_WRITE, ALLOW)
    ]:
        call = AlterAccessRequest(put=entries_to_proto(acls))
        await request.native("AlterAccess", call, AlterAccessResponse)
    return create.CreateAclsResponse(results=[create.AclCreationResult()] * len(creations))


def none_created(
    request: Request[create.CreateAclsRequest], error: StreamlogError
) -> create.CreateAclsResponse:
    """Return a response in which every entry has the error."""
    result = create.AclCreationResult(
        code_of(error), f"for all ACLs of the request: {error.message}"
    )
    return create.CreateAclsResponse(results=[result] * len(request.body.creations))


async def delete_acls(
    parts: Parts, request: Request[delete.DeleteAclsRequest]
) -> delete.DeleteAclsResponse:
    """Delete the matching ACLs, and list each under the first filter that matches it."""
    left, results = _bindings(parts), []
    call = AlterAccessRequest()
    for wanted in request.body.filters:
        await asyncio.sleep(0)
        found = sorted(each for each in left if _matches(wanted, each))
        call.remove.extend(entries_to_proto(map(left.pop, found)))
        listed = [delete.DeleteAclsMatchingAcl(0, None, *each) for each in found]
        results.append(delete.DeleteAclsFilterResult(matching_acls=listed))
    if call.remove:
        await request.native("AlterAccess", call, AlterAccessResponse)
    return delete.DeleteAclsResponse(filter_results=results)


def none_deleted(
    request: Request[delete.DeleteAclsRequest], error: StreamlogError
) -> delete.DeleteAclsResponse:
    """Return a response in which every filter has the error."""
    results = [failed(delete.DeleteAclsFilterResult(), error)] * len(request.body.filters)
    return delete.DeleteAclsResponse(filter_results=results)


def _acl(wanted: create.AclCreation) -> Acl:
    if wanted.host != ANY:
        raise invalid(f"the host is {wanted.host[:255]!r}, it must be *: ACLs apply to all hosts")
    if wanted.operation == DESCRIBE_CONFIGS:
        raise invalid(
            "the operation DESCRIBE_CONFIGS is part of DESCRIBE here: use DESCRIBE instead"
        )
    for what, value, known in (
        ("resource type", wanted.resource_type, {t.value: t.name for t in KAFKA_RESOURCE_TYPES}),
        ("operation", wanted.operation, {each.value: each.name for each in Operation}),
        ("pattern type", wanted.resource_pattern_type, {LITERAL: "LITERAL", PREFIXED: "PREFIXED"}),
        ("permission", wanted.permission_type, {DENY: "DENY", ALLOW: "ALLOW"}),
    ):
        if value not in known:
            raise invalid(f"the {what} is {value}, it must be one of {', '.join(known.values())}")
    kind, name = ResourceType(wanted.resource_type), wanted.resource_name
    return Acl(
        wanted.principal,
        Operation(wanted.operation),
        kind,
        ANY if (kind, name) == (ResourceType.CLUSTER, CLUSTER_NAME) else name,
        prefixed=wanted.resource_pattern_type == PREFIXED,
        deny=wanted.permission_type == DENY,
    )


def _bindings(parts: Parts) -> dict[_Binding, Acl]:
    state = parts.cluster.view.state
    assert state is not None
    return {
        _Binding(
            acl.resource_type,
            CLUSTER_NAME if acl.resource_type is ResourceType.CLUSTER else acl.name,
            PREFIXED if acl.prefixed else LITERAL,
            acl.principal,
            ANY,
            acl.operation,
            DENY if acl.deny else ALLOW,
        ): acl
        for acl in state.access.values()
        if isinstance(acl, Acl) and acl.resource_type in KAFKA_RESOURCE_TYPES
    }


def _matches(wanted: describe.DescribeAclsRequest | delete.DeleteAclsFilter, acl: _Binding) -> bool:
    name, pattern = wanted.resource_name_filter, wanted.pattern_type_filter
    if pattern != MATCH or name is None:
        is_named = name in (None, acl.name) and pattern in (FILTER_ANY, MATCH, acl.pattern_type)
    elif acl.pattern_type == PREFIXED:
        is_named = name.startswith(acl.name)
    else:
        is_named = acl.name in (name, ANY)
    return (
        is_named
        and wanted.resource_type_filter in (FILTER_ANY, acl.resource_type)
        and wanted.principal_filter in (None, acl.principal)
        and wanted.host_filter in (None, acl.host)
        and wanted.operation in (FILTER_ANY, acl.operation)
        and wanted.permission_type in (FILTER_ANY, acl.permission_type)
    )
