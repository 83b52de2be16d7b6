"""Answers the calls that change the registry, at its leader."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from streamlog.cluster.view import ClusterView, require_cluster_version
from streamlog.model.access.entries import Operation
from streamlog.model.cluster_version import VERSION_WITH_UNCHECKED_DEFAULTS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.subjects import ID_AND_VERSION_MAX
from streamlog.registry import decisions
from streamlog.registry.context import RegistryCallContext
from streamlog.registry.lookups import SchemaWithReferences
from streamlog.registry.parsing import CachingSchemaParser, compatibility_level_name
from streamlog.registry.state import RegistryState
from streamlog.v1 import schema_service_pb2 as pb

CHECK_ATTEMPTS_MAX: Final = 5
"""How many times a schema is checked against a changing subject before the caller must retry."""


async def register_schema(
    context: RegistryCallContext, request: pb.RegisterSchemaRequest
) -> object:
    """Register a schema as the subject's next version, or return the version that already has it."""
    subject = request.subject
    parser = context.parser

    async def attempt(state: RegistryState) -> object:
        check_inputs = decisions.collect_compatibility_inputs(state, subject, request.schema)
        normalize = request.normalize or check_inputs.config.normalize
        content = await parser.canonical_content(check_inputs.source, normalize=normalize)
        live_versions = [version for version in check_inputs.versions if not version.deleted]
        if existing_version := await parser.find_version_with_content(
            state, live_versions, content, normalize=normalize
        ):
            return pb.RegisterSchemaResponse(version=existing_version.to_proto())
        decisions.check_subject_mode(state, subject, "register a schema", pb.SUBJECT_MODE_READWRITE)
        decisions.check_requested_version(request, check_inputs)
        level = check_inputs.config.compatibility
        canonical_source = check_inputs.source._replace(content=content)
        if problems := await parser.compatibility_problems(
            state, level, canonical_source, live_versions
        ):
            raise StreamlogError(
                Reason.INCOMPATIBLE_SCHEMA,
                f"the schema is incompatible with subject {subject!r}, whose compatibility level is"
                f" {compatibility_level_name(level)}. {' '.join(problems)}",
                {"subject": subject, "compatibility": compatibility_level_name(level)},
            )
        command = partial(
            decisions.decide_registration, request, check_inputs, content, context.user
        )
        return await context.required_leader.execute(command)

    return await _retry_if_registry_changed(context, subject, attempt)


async def import_schema(context: RegistryCallContext, request: pb.ImportSchemaRequest) -> object:
    """Add a version to a subject under a schema id that the caller chooses, as a migration does."""
    schema_id = request.schema_id
    parser = context.parser
    for name, value, minimum in (("schema_id", schema_id, 1), ("version", request.version, 0)):
        if not minimum <= value <= ID_AND_VERSION_MAX:
            error_message = f"{name} is {value}; allowed are {minimum} to {ID_AND_VERSION_MAX:,}"
            raise StreamlogError(Reason.INVALID_REQUEST, error_message)

    async def attempt(state: RegistryState) -> object:
        check_inputs = decisions.collect_compatibility_inputs(
            state, request.subject, request.schema, imported_id=schema_id
        )
        content = await parser.canonical_content(check_inputs.source)
        await check_parsable_by_all_nodes(context.view, parser, check_inputs.source)
        if state.schemas.get(schema_id) and await parser.has_same_content(
            state, schema_id, content
        ):
            content = state.schema_content_by_id(schema_id)
        command = partial(decisions.decide_import, request, check_inputs, content, context.user)
        return await context.required_leader.execute(command)

    return await _retry_if_registry_changed(context, request.subject, attempt)


async def check_parsable_by_all_nodes(
    view: ClusterView, parser: CachingSchemaParser, source: SchemaWithReferences
) -> None:
    """Raise UNSUPPORTED_VERSION if older nodes could not parse an imported or a restored schema."""
    if (await parser.parse(source)).flaw:
        require_cluster_version(
            view, "imports of invalid Avro defaults", VERSION_WITH_UNCHECKED_DEFAULTS
        )


async def delete_versions(
    context: RegistryCallContext, request: pb.DeleteSubjectVersionsRequest
) -> object:
    """Delete one version or a whole subject."""
    can_describe_subject = partial(context.is_allowed, Operation.DESCRIBE)
    return await context.required_leader.execute(
        partial(decisions.decide_deletion, request, may_see=can_describe_subject)
    )


async def alter_config(
    context: RegistryCallContext, request: pb.AlterSubjectConfigRequest
) -> object:
    """Change a subject's settings, such as its compatibility level, or the registry's defaults."""
    return await context.required_leader.execute(
        partial(decisions.decide_config_change, request, context.user)
    )


async def _retry_if_registry_changed(
    context: RegistryCallContext,
    subject: str,
    attempt: Callable[[RegistryState], Awaitable[object]],
) -> object:
    """Run `attempt`, which checks and stores a schema, while holding the subject's lock.

    Repeat it if the registry changed between the check and the commit.
    """
    async with context.required_leader.leader_state().lock_subject(subject):
        for _ in range(CHECK_ATTEMPTS_MAX):
            with suppress(decisions.CompatibilityCheckOutdated):
                return await attempt(await context.required_leader.current_state())
    error_message = (
        f"subject {subject!r} or a subject that the schema refers to keeps changing; try again"
    )
    raise StreamlogError(Reason.OVERLOADED, error_message, retry_after_ms=100)
