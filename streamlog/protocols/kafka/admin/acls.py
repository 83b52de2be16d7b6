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
from streamlog.protocols.kafka.admin.entries import group_by, invalid_request_error, with_error
from streamlog.protocols.kafka.api import KafkaNodeServices, KafkaRequest
from streamlog.protocols.kafka.authorized_operations import DESCRIBE_CONFIGS
from streamlog.protocols.kafka.errors import kafka_error_code
from streamlog.protocols.kafka.messages import create_acls as create
from streamlog.protocols.kafka.messages import delete_acls as delete
from streamlog.protocols.kafka.messages import describe_acls as describe
from streamlog.v1.access_service_pb2 import AlterAccessRequest, AlterAccessResponse

CLUSTER_NAME: Final = "kafka-cluster"
FILTER_ANY: Final = 1
"""The value that matches anything in a numeric field of a filter."""
MATCH = 2
LITERAL = 3
PREFIXED = 4
DENY = 2
ALLOW = 3
IDEMPOTENT_WRITE: Final = 12
"""Kafka's operation IDEMPOTENT_WRITE. Every user has this permission, so a grant of it is not stored."""


class _AclBinding(NamedTuple):
    """An ACL in Kafka's form."""

    resource_type: int
    name: str
    pattern_type: int
    principal: str
    host: str
    operation: int
    permission_type: int


async def describe_acls(
    node_services: KafkaNodeServices, request: KafkaRequest[describe.DescribeAclsRequest]
) -> describe.DescribeAclsResponse:
    """Return the matching ACLs, grouped by resource."""
    matching_bindings = sorted(
        binding
        for binding in _acls_by_binding(node_services)
        if _matches_filter(request.body, binding)
    )
    bindings_by_resource = group_by(
        matching_bindings,
        lambda binding: (binding.resource_type, binding.name, binding.pattern_type),
    )
    resources = []
    for resource, bindings in bindings_by_resource.items():
        descriptions = [
            describe.AclDescription(
                binding.principal, binding.host, binding.operation, binding.permission_type
            )
            for binding in bindings
        ]
        resources.append(describe.DescribeAclsResource(*resource, descriptions))
    return describe.DescribeAclsResponse(resources=resources)


async def create_acls(request: KafkaRequest[create.CreateAclsRequest]) -> create.CreateAclsResponse:
    """Create the ACLs. It is not an error if one already exists."""
    creations = request.body.creations
    if acls := [
        _to_native_acl(creation)
        for creation in creations
        if (creation.operation, creation.permission_type) != (IDEMPOTENT_WRITE, ALLOW)
    ]:
        native_request = AlterAccessRequest(put=entries_to_proto(acls))
        await request.call_native("AlterAccess", native_request, AlterAccessResponse)
    return create.CreateAclsResponse(results=[create.AclCreationResult()] * len(creations))


def create_acls_error_response(
    request: KafkaRequest[create.CreateAclsRequest], error: StreamlogError
) -> create.CreateAclsResponse:
    """Return a CreateAcls response that reports the error for every requested ACL."""
    result = create.AclCreationResult(
        kafka_error_code(error), f"for all ACLs of the request: {error.message}"
    )
    return create.CreateAclsResponse(results=[result] * len(request.body.creations))


async def delete_acls(
    node_services: KafkaNodeServices, request: KafkaRequest[delete.DeleteAclsRequest]
) -> delete.DeleteAclsResponse:
    """Delete the matching ACLs, and list each under the first filter that matches it."""
    remaining_acls = _acls_by_binding(node_services)
    results = []
    native_request = AlterAccessRequest()
    for acl_filter in request.body.filters:
        await asyncio.sleep(0)
        matching_bindings = sorted(
            binding for binding in remaining_acls if _matches_filter(acl_filter, binding)
        )
        native_request.remove.extend(entries_to_proto(map(remaining_acls.pop, matching_bindings)))
        matching_acls = [
            delete.DeleteAclsMatchingAcl(0, None, *binding) for binding in matching_bindings
        ]
        results.append(delete.DeleteAclsFilterResult(matching_acls=matching_acls))
    if native_request.remove:
        await request.call_native("AlterAccess", native_request, AlterAccessResponse)
    return delete.DeleteAclsResponse(filter_results=results)


def delete_acls_error_response(
    request: KafkaRequest[delete.DeleteAclsRequest], error: StreamlogError
) -> delete.DeleteAclsResponse:
    """Return a DeleteAcls response that reports the error for every filter of the request."""
    results = [with_error(delete.DeleteAclsFilterResult(), error)] * len(request.body.filters)
    return delete.DeleteAclsResponse(filter_results=results)


def _to_native_acl(creation: create.AclCreation) -> Acl:
    if creation.host != ANY:
        raise invalid_request_error(
            f"the host is {creation.host[:255]!r}, it must be *: ACLs apply to all hosts"
        )
    if creation.operation == DESCRIBE_CONFIGS:
        raise invalid_request_error(
            "the operation DESCRIBE_CONFIGS is part of DESCRIBE here: use DESCRIBE instead"
        )
    for field_name, value, names_by_value in (
        (
            "resource type",
            creation.resource_type,
            {resource_type.value: resource_type.name for resource_type in KAFKA_RESOURCE_TYPES},
        ),
        (
            "operation",
            creation.operation,
            {operation.value: operation.name for operation in Operation},
        ),
        (
            "pattern type",
            creation.resource_pattern_type,
            {LITERAL: "LITERAL", PREFIXED: "PREFIXED"},
        ),
        ("permission", creation.permission_type, {DENY: "DENY", ALLOW: "ALLOW"}),
    ):
        if value not in names_by_value:
            raise invalid_request_error(
                f"the {field_name} is {value}, it must be one of {', '.join(names_by_value.values())}"
            )
    acl_resource_type = ResourceType(creation.resource_type)
    name = creation.resource_name
    return Acl(
        creation.principal,
        Operation(creation.operation),
        acl_resource_type,
        ANY if (acl_resource_type, name) == (ResourceType.CLUSTER, CLUSTER_NAME) else name,
        prefixed=creation.resource_pattern_type == PREFIXED,
        deny=creation.permission_type == DENY,
    )


def _acls_by_binding(node_services: KafkaNodeServices) -> dict[_AclBinding, Acl]:
    state = node_services.cluster.view.state
    assert state is not None
    return {
        _AclBinding(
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


def _matches_filter(
    acl_filter: describe.DescribeAclsRequest | delete.DeleteAclsFilter, acl: _AclBinding
) -> bool:
    name = acl_filter.resource_name_filter
    pattern_type = acl_filter.pattern_type_filter
    if pattern_type != MATCH or name is None:
        is_name_match = name in (None, acl.name) and pattern_type in (
            FILTER_ANY,
            MATCH,
            acl.pattern_type,
        )
    elif acl.pattern_type == PREFIXED:
        is_name_match = name.startswith(acl.name)
    else:
        is_name_match = acl.name in (name, ANY)
    return (
        is_name_match
        and acl_filter.resource_type_filter in (FILTER_ANY, acl.resource_type)
        and acl_filter.principal_filter in (None, acl.principal)
        and acl_filter.host_filter in (None, acl.host)
        and acl_filter.operation in (FILTER_ANY, acl.operation)
        and acl_filter.permission_type in (FILTER_ANY, acl.permission_type)
    )
