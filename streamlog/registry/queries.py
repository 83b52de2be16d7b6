"""Answers the calls that read the registry, at its leader. Each reads one immutable state."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from itertools import groupby, takewhile
from operator import attrgetter
from typing import Final

from streamlog.model.access.entries import USER_PREFIX, Operation, ResourceType
from streamlog.model.errors import Reason, StreamlogError
from streamlog.registry import lookups
from streamlog.registry.context import RegistryCallContext
from streamlog.registry.state import RegistryState, RegistryVersionEntry
from streamlog.v1 import schema_service_pb2 as pb

VERSIONS_PER_PAGE: Final = 1_000
VERSIONS_PER_YIELD: Final = 200
"""How many versions a listing examines before it lets the event loop run."""


async def find_schema(context: RegistryCallContext, request: pb.FindSchemaRequest) -> object:
    """Return the version of the subject whose schema equals the one in the request."""
    state = await context.current_state()
    parser = context.parser
    should_include_deleted = request.include_deleted
    versions = lookups.versions_of(state, request.subject, include_deleted=should_include_deleted)
    source = lookups.resolve_proposed_schema(state, request.schema, include_deleted=True)
    normalize = request.normalize or state.effective_config(request.subject).normalize
    content = await parser.canonical_content(source, normalize=normalize)
    if (
        version := await parser.find_version_with_content(
            state, versions, content, normalize=normalize
        )
    ) is None:
        error_message = (
            f"no version of subject {request.subject!r} has this schema; register it first"
        )
        raise StreamlogError(Reason.UNKNOWN_SCHEMA, error_message, {"subject": request.subject})
    schema = await parser.schema_to_proto(state, version.schema_id, serialized=request.serialized)
    return pb.FindSchemaResponse(version=version.to_proto(), schema=schema)


async def check_compatibility(
    context: RegistryCallContext, request: pb.CheckCompatibilityRequest
) -> object:
    """Return the reasons why a schema is incompatible with a subject, without registering it.

    It is compared with the requested version, or else as the subject's compatibility level demands.
    """
    state = await context.current_state()
    if request.HasField("version") and request.version != lookups.LATEST_VERSION:
        versions = [lookups.version_of(state, request.subject, request.version)]
    else:  # Every valid schema can be a subject's first version.
        versions = state.versions_of(request.subject)[-1 if request.HasField("version") else 0 :]
    level = state.effective_config(request.subject).compatibility
    source = lookups.resolve_proposed_schema(state, request.schema)
    problems = await context.parser.compatibility_problems(state, level, source, versions)
    return pb.CheckCompatibilityResponse(problems=problems)


async def get_schema(context: RegistryCallContext, request: pb.GetSchemaRequest) -> object:
    """Return the schema that has the requested id."""
    state = await context.current_state()
    await _check_may_read_schema(context, state, request.schema_id)
    schema = await context.parser.schema_to_proto(
        state, request.schema_id, serialized=request.serialized
    )
    return pb.GetSchemaResponse(schema=schema)


async def list_schema_uses(
    context: RegistryCallContext, request: pb.ListSchemaUsesRequest
) -> object:
    """Return a page of the subject versions that use the requested schema id."""
    state = await context.current_state()
    await _check_may_read_schema(context, state, request.schema_id)
    versions_using_schema = state.versions_with_schema(
        request.schema_id, _parse_page_token(request.page_token)
    )
    page, next_page_token = await _page_of_permitted_versions(
        context, Operation.READ, versions_using_schema, request.include_deleted
    )
    return pb.ListSchemaUsesResponse(versions=page, next_page_token=next_page_token)


async def list_subjects(context: RegistryCallContext, request: pb.ListSubjectsRequest) -> object:
    """Return a page of the subjects' latest versions."""
    state = await context.current_state()
    versions_from_start = state.versions.starting_at(
        (max(request.prefix, _parse_page_token(request.page_token)[0]),)
    )
    versions = takewhile(
        lambda version: version.subject.startswith(request.prefix), versions_from_start
    )
    latest_versions = (
        max(subject_versions, key=lambda version: (not version.deleted, version.number))
        for _, subject_versions in groupby(versions, attrgetter("subject"))
    )
    page, next_page_token = await _page_of_permitted_versions(
        context, Operation.DESCRIBE, latest_versions, request.include_deleted
    )
    return pb.ListSubjectsResponse(latest_versions=page, next_page_token=next_page_token)


async def list_versions(
    context: RegistryCallContext, request: pb.ListSubjectVersionsRequest
) -> object:
    """Return all versions of a subject."""
    state = await context.current_state()
    versions = lookups.versions_of(state, request.subject, include_deleted=request.include_deleted)
    return pb.ListSubjectVersionsResponse(versions=map(RegistryVersionEntry.to_proto, versions))


async def get_version(context: RegistryCallContext, request: pb.GetSubjectVersionRequest) -> object:
    """Return one version and its schema."""
    state = await context.current_state()
    should_include_deleted = request.include_deleted
    version = lookups.version_of(
        state, request.subject, request.version, include_deleted=should_include_deleted
    )
    schema = await context.parser.schema_to_proto(
        state, version.schema_id, serialized=request.serialized
    )
    return pb.GetSubjectVersionResponse(version=version.to_proto(), schema=schema)


async def list_referrers(context: RegistryCallContext, request: pb.ListReferrersRequest) -> object:
    """Return the ids of the schemas that refer to the requested subject version.

    Schemas whose versions are all soft-deleted are left out.
    """
    state = await context.current_state()
    response = pb.ListReferrersResponse()
    version = lookups.version_of(state, request.subject, request.version)
    for scanned_count, schema_id in enumerate(state.referrers_of(version), start=1):
        if not all(
            using_version.deleted for using_version in state.versions_with_schema(schema_id)
        ):
            response.schema_ids.append(schema_id)
        if scanned_count % VERSIONS_PER_YIELD == 0:
            await asyncio.sleep(0)
    return response


async def get_config(context: RegistryCallContext, request: pb.GetSubjectConfigRequest) -> object:
    """Return a subject's settings, such as its compatibility level, or the registry's defaults."""
    state = await context.current_state()
    return pb.GetSubjectConfigResponse(
        own=state.explicit_subject_config(request.subject),
        effective=state.effective_config(request.subject),
    )


async def _check_may_read_schema(
    context: RegistryCallContext, state: RegistryState, schema_id: int
) -> None:
    """Raise unless the schema id exists and the caller may read at least one subject that uses it.

    The error does not reveal the names of those subjects.
    """
    if state.schemas.get(schema_id) is None:
        error_message = f"no schema has the id {schema_id}"
        raise StreamlogError(
            Reason.UNKNOWN_SCHEMA,
            error_message,
            {"schema_id": str(schema_id)} | ({} if state.schemas else {"is_empty": "true"}),
        )
    for count, version in enumerate(state.versions_with_schema(schema_id), start=1):
        if context.is_allowed(Operation.READ, version.subject):
            return
        if count % VERSIONS_PER_YIELD == 0:
            await asyncio.sleep(0)
    principal = USER_PREFIX + context.user
    raise StreamlogError(
        Reason.PERMISSION_DENIED,
        f"{principal} may not READ any subject that has the schema with the id {schema_id}",
        {
            "principal": principal,
            "operation": Operation.READ.name,
            "resource_type": ResourceType.SUBJECT.name,
            "name": "",
        },
    )


async def _page_of_permitted_versions(
    context: RegistryCallContext,
    operation: Operation,
    versions: Iterable[RegistryVersionEntry],
    include_deleted: bool,
) -> tuple[list[pb.SubjectVersion], str]:
    """Return one page of the subject versions that the caller may see, and the next page's token."""
    page: list[pb.SubjectVersion] = []
    for count, version in enumerate(versions, start=1):
        if (include_deleted or not version.deleted) and context.is_allowed(
            operation, version.subject
        ):
            if len(page) == VERSIONS_PER_PAGE:
                return page, f"{version.number}.{version.subject}"
            page.append(version.to_proto())
        if count % VERSIONS_PER_YIELD == 0:
            await asyncio.sleep(0)
    return page, ""


def _parse_page_token(token: str) -> tuple[str, int]:
    version_number_text, _, subject = (token or "0.").partition(".")
    if not (
        version_number_text.isascii()
        and version_number_text.isdigit()
        and len(version_number_text) <= 10
    ):
        error_message = f"page_token is {token[:50]!r}; give a page's next_page_token"
        raise StreamlogError(Reason.INVALID_REQUEST, error_message)
    return subject, int(version_number_text)
