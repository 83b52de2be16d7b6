"""Answers the calls that read the registry, at its leader. Each reads one immutable state."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from itertools import groupby, takewhile
from operator import attrgetter
from typing import Final

from streamlog.model.access.entries import USER, Operation, ResourceType
from streamlog.model.errors import Reason, StreamlogError
from streamlog.registry import lookups
from streamlog.registry.context import Context
from streamlog.registry.state import State, Version
from streamlog.v1 import schema_service_pb2 as pb

PAGE_VERSIONS: Final = 1_000
VERSIONS_PER_TURN: Final = 200
"""How many versions a listing examines before it lets the event loop run."""


async def find_schema(context: Context, asked: pb.FindSchemaRequest) -> object:
    """Return the subject's version that has the schema."""
    state, parser, hidden = await context.current(), context.parser, asked.include_deleted
    versions = lookups.versions_of(state, asked.subject, include_deleted=hidden)
    source = lookups.proposed_source(state, asked.schema, include_deleted=True)
    normalize = asked.normalize or state.effective_config(asked.subject).normalize
    content = await parser.content(source, normalize=normalize)
    if (found := await parser.find(state, versions, content, normalize=normalize)) is None:
        why = f"no version of subject {asked.subject!r} has this schema; register it first"
        raise StreamlogError(Reason.UNKNOWN_SCHEMA, why, {"subject": asked.subject})
    schema = await parser.message(state, found.schema_id, serialized=asked.serialized)
    return pb.FindSchemaResponse(version=found.message(), schema=schema)


async def check_compatibility(context: Context, asked: pb.CheckCompatibilityRequest) -> object:
    """Compare a schema with one version, or with those that the subject's level selects."""
    state = await context.current()
    if asked.HasField("version") and asked.version != lookups.LATEST:
        versions = [lookups.version_of(state, asked.subject, asked.version)]
    else:  # Every valid schema can be a subject's first version.
        versions = state.versions_of(asked.subject)[-1 if asked.HasField("version") else 0 :]
    level = state.effective_config(asked.subject).compatibility
    source = lookups.proposed_source(state, asked.schema)
    problems = await context.parser.problems(state, level, source, versions)
    return pb.CheckCompatibilityResponse(problems=problems)


async def get_schema(context: Context, asked: pb.GetSchemaRequest) -> object:
    """Return the schema with an id."""
    state = await context.current()
    await _check_readable(context, state, asked.schema_id)
    schema = await context.parser.message(state, asked.schema_id, serialized=asked.serialized)
    return pb.GetSchemaResponse(schema=schema)


async def list_schema_uses(context: Context, asked: pb.ListSchemaUsesRequest) -> object:
    """Return a page of the versions that have a schema."""
    state = await context.current()
    await _check_readable(context, state, asked.schema_id)
    uses = state.uses_of(asked.schema_id, _start_of(asked.page_token))
    page, token = await _page(context, Operation.READ, uses, asked.include_deleted)
    return pb.ListSchemaUsesResponse(versions=page, next_page_token=token)


async def list_subjects(context: Context, asked: pb.ListSubjectsRequest) -> object:
    """Return a page of the subjects' latest versions."""
    state = await context.current()
    following = state.versions.starting_at((max(asked.prefix, _start_of(asked.page_token)[0]),))
    versions = takewhile(lambda each: each.subject.startswith(asked.prefix), following)
    latest = (
        max(own, key=lambda each: (not each.deleted, each.number))
        for _, own in groupby(versions, attrgetter("subject"))
    )
    page, token = await _page(context, Operation.DESCRIBE, latest, asked.include_deleted)
    return pb.ListSubjectsResponse(latest_versions=page, next_page_token=token)


async def list_versions(context: Context, asked: pb.ListSubjectVersionsRequest) -> object:
    """Return all versions of a subject."""
    state = await context.current()
    versions = lookups.versions_of(state, asked.subject, include_deleted=asked.include_deleted)
    return pb.ListSubjectVersionsResponse(versions=map(Version.message, versions))


async def get_version(context: Context, asked: pb.GetSubjectVersionRequest) -> object:
    """Return one version and its schema."""
    state, hidden = await context.current(), asked.include_deleted
    version = lookups.version_of(state, asked.subject, asked.version, include_deleted=hidden)
    schema = await context.parser.message(state, version.schema_id, serialized=asked.serialized)
    return pb.GetSubjectVersionResponse(version=version.message(), schema=schema)


async def list_referrers(context: Context, asked: pb.ListReferrersRequest) -> object:
    """Return the ids of the schemas in use that refer to a version."""
    state, response = await context.current(), pb.ListReferrersResponse()
    version = lookups.version_of(state, asked.subject, asked.version)
    for count, schema_id in enumerate(state.referrers_of(version), start=1):
        if not all(use.deleted for use in state.uses_of(schema_id)):
            response.schema_ids.append(schema_id)
        if count % VERSIONS_PER_TURN == 0:
            await asyncio.sleep(0)
    return response


async def get_config(context: Context, asked: pb.GetSubjectConfigRequest) -> object:
    """Return the settings of a subject, or the defaults."""
    state = await context.current()
    return pb.GetSubjectConfigResponse(
        own=state.own_config(asked.subject), effective=state.effective_config(asked.subject)
    )


async def _check_readable(context: Context, state: State, schema_id: int) -> None:
    """Raise unless the caller may read one of the schema's subjects. The error names none."""
    if state.schemas.get(schema_id) is None:
        why = f"no schema has the id {schema_id}"
        raise StreamlogError(
            Reason.UNKNOWN_SCHEMA,
            why,
            {"schema_id": str(schema_id)} | ({} if state.schemas else {"is_empty": "true"}),
        )
    for count, use in enumerate(state.uses_of(schema_id), start=1):
        if context.may(Operation.READ, use.subject):
            return
        if count % VERSIONS_PER_TURN == 0:
            await asyncio.sleep(0)
    principal = USER + context.user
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


async def _page(
    context: Context, needed: Operation, versions: Iterable[Version], include_deleted: bool
) -> tuple[list[pb.SubjectVersion], str]:
    """Return the first versions that the caller may see, and a token that names the next one."""
    page: list[pb.SubjectVersion] = []
    for count, version in enumerate(versions, start=1):
        if (include_deleted or not version.deleted) and context.may(needed, version.subject):
            if len(page) == PAGE_VERSIONS:
                return page, f"{version.number}.{version.subject}"
            page.append(version.message())
        if count % VERSIONS_PER_TURN == 0:
            await asyncio.sleep(0)
    return page, ""


def _start_of(token: str) -> tuple[str, int]:
    number, _, subject = (token or "0.").partition(".")
    if not (number.isascii() and number.isdigit() and len(number) <= 10):
        why = f"page_token is {token[:50]!r}; give a page's next_page_token"
        raise StreamlogError(Reason.INVALID_REQUEST, why)
    return subject, int(number)
