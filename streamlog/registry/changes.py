"""Answers the calls that change the registry, at its leader."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

from streamlog.cluster.view import ClusterView, require_version
from streamlog.model.access.entries import Operation
from streamlog.model.cluster_version import UNCHECKED_DEFAULTS
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.subjects import NUMBER_MAX
from streamlog.registry import decisions
from streamlog.registry.context import Context
from streamlog.registry.lookups import Source
from streamlog.registry.parsing import Parser, level_name
from streamlog.registry.state import State
from streamlog.v1 import schema_service_pb2 as pb

CHECKS_MAX: Final = 5
"""How many times a schema is checked against a changing subject before the caller must retry."""


async def register(context: Context, asked: pb.RegisterSchemaRequest) -> object:
    """Return the subject's version that has the schema. Register a new version if there is none."""
    subject, parser = asked.subject, context.parser

    async def attempt(state: State) -> object:
        basis = decisions.basis_of(state, subject, asked.schema)
        normalize = asked.normalize or basis.config.normalize
        content = await parser.content(basis.source, normalize=normalize)
        live = [each for each in basis.versions if not each.deleted]
        if found := await parser.find(state, live, content, normalize=normalize):
            return pb.RegisterSchemaResponse(version=found.message())
        decisions.check_mode(state, subject, "register a schema", pb.SUBJECT_MODE_READWRITE)
        decisions.check_number(asked, basis)
        level, stored = basis.config.compatibility, basis.source._replace(content=content)
        if problems := await parser.problems(state, level, stored, live):
            raise StreamlogError(
                Reason.INCOMPATIBLE_SCHEMA,
                f"the schema is incompatible with subject {subject!r}, whose compatibility level is"
                f" {level_name(level)}. {' '.join(problems)}",
                {"subject": subject, "compatibility": level_name(level)},
            )
        command = partial(decisions.register, asked, basis, content, context.user)
        return await context.at.execute(command)

    return await _until_current(context, subject, attempt)


async def import_schema(context: Context, asked: pb.ImportSchemaRequest) -> object:
    """Add a version with the id that the caller has chosen."""
    schema_id, parser = asked.schema_id, context.parser
    for name, value, low in (("schema_id", schema_id, 1), ("version", asked.version, 0)):
        if not low <= value <= NUMBER_MAX:
            why = f"{name} is {value}; allowed are {low} to {NUMBER_MAX:,}"
            raise StreamlogError(Reason.INVALID_REQUEST, why)

    async def attempt(state: State) -> object:
        basis = decisions.basis_of(state, asked.subject, asked.schema, imported_id=schema_id)
        content = await parser.content(basis.source)
        await check_version(context.view, parser, basis.source)
        if state.schemas.get(schema_id) and await parser.is_same(state, schema_id, content):
            content = state.content(schema_id)
        command = partial(decisions.import_version, asked, basis, content, context.user)
        return await context.at.execute(command)

    return await _until_current(context, asked.subject, attempt)


async def check_version(view: ClusterView, parser: Parser, source: Source) -> None:
    """Raise UNSUPPORTED_VERSION if older nodes could not parse an imported or a restored schema."""
    if (await parser.parse(source)).flaw:
        require_version(view, "imports of invalid Avro defaults", UNCHECKED_DEFAULTS)


async def delete(context: Context, asked: pb.DeleteSubjectVersionsRequest) -> object:
    """Delete one version or a whole subject."""
    may_see = partial(context.may, Operation.DESCRIBE)
    return await context.at.execute(partial(decisions.delete, asked, may_see=may_see))


async def configure(context: Context, asked: pb.AlterSubjectConfigRequest) -> object:
    """Change the settings of a subject, or the defaults."""
    return await context.at.execute(partial(decisions.configure, asked, context.user))


async def _until_current(
    context: Context, subject: str, attempt: Callable[[State], Awaitable[object]]
) -> object:
    """Run `attempt` under the subject's lock, and repeat it if the state changed during its check."""
    async with context.at.leading().turn(subject):
        for _ in range(CHECKS_MAX):
            with suppress(decisions.Outdated):
                return await attempt(await context.at.current())
    why = f"subject {subject!r} or a subject that the schema refers to keeps changing; try again"
    raise StreamlogError(Reason.OVERLOADED, why, retry_after_ms=100)
