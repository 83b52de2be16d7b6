"""Parses and compares schemas on the node's worker, and caches the parsed ones.

One job runs at a time, even after its caller has given up, so the registry never takes all of the
worker's threads. A format's libraries are imported on first use, because most nodes never need them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeVar

from replication.ports import ComputeWorker
from replication.tasks import TaskOwner
from streamlog import schemas
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.subjects import ENTRY_OVERHEAD_BYTES
from streamlog.partitions.leader_calls import leader_unavailable_error
from streamlog.registry import lookups
from streamlog.registry.lookups import SchemaWithReferences
from streamlog.registry.state import RegistryState, RegistryVersionEntry, SchemaContent
from streamlog.schemas import Schema
from streamlog.v1 import schema_service_pb2 as pb

CACHED_BYTES_MAX: Final = 4 << 20
"""The most schema text that is cached. A parsed schema takes many times the memory of its text."""
COMPARED_BYTES_MAX: Final = 4 << 20
"""The most schema text of earlier versions that a transitive compatibility check compares at once."""

ResultT = TypeVar("ResultT")
_CacheKey = tuple[int, str, tuple[tuple[str, bytes], ...]]


class CachingSchemaParser:
    """Parses, caches and compares schemas off the event loop. Its methods raise StreamlogError."""

    def __init__(self, worker: ComputeWorker, tasks: TaskOwner) -> None:
        self._worker = worker
        self._tasks = tasks
        self._job_lock = asyncio.Lock()
        self._cache: dict[_CacheKey, Schema] = {}
        """The parsed schemas, with the least recently used one first."""
        self._cached_bytes = 0

    async def parse(self, source: SchemaWithReferences) -> Schema:
        """Parse a schema and everything that it refers to."""
        schemas_by_version: dict[tuple[str, int], Schema] = {}
        for version, content in source.referenced:
            schemas_by_version[version] = await self._parse_cached(content, schemas_by_version)
        return await self._parse_cached(source.content, schemas_by_version)

    async def canonical_content(
        self, source: SchemaWithReferences, *, normalize: bool = False
    ) -> SchemaContent:
        """Return the schema with its text in the canonical form that the registry stores.

        With `normalize`, the text is normalized and the references are sorted too.
        """
        parsed_schema = await self.parse(source)
        original_content = source.content
        if normalize:
            return SchemaContent(
                original_content.schema_type,
                parsed_schema.normalized,
                tuple(sorted(original_content.references)),
            )
        return original_content._replace(text=parsed_schema.canonical)

    async def schema_to_proto(
        self, state: RegistryState, schema_id: int, *, serialized: bool
    ) -> pb.Schema:
        """Return the schema with this id as a protobuf message for a response.

        With `serialized`, a Protobuf schema is converted from .proto text to a serialized descriptor.
        """
        content = state.schema_content_by_id(schema_id)
        if serialized and content.schema_type == pb.SCHEMA_TYPE_PROTOBUF:
            parsed_schema = await self.parse(lookups.resolve_stored_schema(state, schema_id))
            content = content._replace(
                text=await self.run_on_worker(lambda: parsed_schema.serialized)
            )
        return content.to_proto()

    async def find_version_with_content(
        self,
        state: RegistryState,
        versions: Sequence[RegistryVersionEntry],
        content: SchemaContent,
        *,
        normalize: bool,
    ) -> RegistryVersionEntry | None:
        """Return the newest version that has this content, preferring versions that are not deleted."""
        ordered_versions = sorted(versions, key=lambda version: (version.deleted, -version.number))
        for version in ordered_versions:
            if state.schema_content_by_id(version.schema_id) == content:
                return version
        for version in ordered_versions:
            if await self.has_same_content(state, version.schema_id, content, normalize=normalize):
                return version
        return None

    async def has_same_content(
        self,
        state: RegistryState,
        schema_id: int,
        content: SchemaContent,
        *,
        normalize: bool = False,
    ) -> bool:
        """Return whether the stored schema with this id equals `content`, apart from formatting.

        The stored text is reformatted first, because it may not be normalized, or another release may
        have written it.
        """
        stored_content = state.schema_content_by_id(schema_id)
        has_same_references = sorted(stored_content.references) == sorted(content.references)
        if stored_content.schema_type != content.schema_type or not has_same_references:
            return False
        await asyncio.sleep(0)  # A subject may have many versions, which are all in the cache.
        try:
            reformatted_content = await self.canonical_content(
                lookups.resolve_stored_schema(state, schema_id), normalize=normalize
            )
        except StreamlogError as error:
            if error.reason is not Reason.INVALID_SCHEMA:
                raise
            return False
        return reformatted_content.text == content.text

    async def compatibility_problems(
        self,
        state: RegistryState,
        level: pb.CompatibilityLevel,
        new_source: SchemaWithReferences,
        versions: Sequence[RegistryVersionEntry],
    ) -> list[str]:
        """Return the reasons why a new schema is incompatible with `versions`, given oldest first.

        Raises INVALID_SCHEMA if the schema has an invalid Avro default, which only an import accepts.
        """
        new_schema = await self.parse(new_source)
        level_name = compatibility_level_name(level)
        if new_schema.flaw:
            raise lookups.invalid_schema_error(new_schema.flaw)
        if level == pb.COMPATIBILITY_LEVEL_NONE:
            return []
        remaining_versions = list(versions if level_name.endswith("_TRANSITIVE") else versions[-1:])
        while remaining_versions:
            earlier_schemas: dict[str, Schema] = {}
            size_bytes = 0
            while remaining_versions and size_bytes < COMPARED_BYTES_MAX:
                version = remaining_versions.pop()
                source = lookups.resolve_stored_schema(state, version.schema_id)
                size_bytes += len(source.content.text)
                await asyncio.sleep(0)
                try:
                    earlier_schemas[f"version {version.number}"] = await self.parse(source)
                except StreamlogError as error:
                    if error.reason is not Reason.INVALID_SCHEMA:
                        raise
                    message_start = (
                        f"This release cannot parse version {version.number}, so delete it"
                    )
                    return [f"{message_start} or set the compatibility level NONE. {error.message}"]
            if problems := await self.run_on_worker(
                partial(_find_incompatibilities, level_name, new_schema, earlier_schemas)
            ):
                return problems
        return []

    async def _parse_cached(
        self, content: SchemaContent, schemas_by_version: dict[tuple[str, int], Schema]
    ) -> Schema:
        references = {
            reference.name: schemas_by_version[reference.subject, reference.version]
            for reference in content.references
        }
        fingerprints = tuple(
            (name, dependency.fingerprint) for name, dependency in references.items()
        )
        key = content.schema_type, content.text, fingerprints
        if (schema := self._cache.get(key)) is None:
            schema = await self.run_on_worker(partial(_parse_content, content, references))
        if self._cache.pop(key, None) is None:
            self._cached_bytes += _cache_cost_bytes(key)
        self._cache[key] = schema
        while self._cached_bytes > CACHED_BYTES_MAX:
            del self._cache[oldest_key := next(iter(self._cache))]
            self._cached_bytes -= _cache_cost_bytes(oldest_key)
        return schema

    async def run_on_worker(self, work: Callable[[], ResultT]) -> ResultT:
        """Run `work` off the event loop, after this parser's earlier jobs, and return its result."""
        outcomes: list[ResultT | Exception] = []

        async def job() -> None:
            try:
                outcomes.append(await self._worker.run(work))
            except Exception as error:
                outcomes.append(error)

        await self._job_lock.acquire()
        task = self._tasks.start(job(), "parsing of a schema")
        if task is None:
            self._job_lock.release()
        else:
            task.add_done_callback(lambda _: self._job_lock.release())
            await asyncio.wait([task])  # Cancelling this wait does not cancel the task.
        if not outcomes:
            raise leader_unavailable_error("the node is stopping")
        if isinstance(outcome := outcomes[0], Exception):
            raise outcome
        return outcome


def compatibility_level_name(level: pb.CompatibilityLevel) -> str:
    """Return the name of a compatibility level, such as "BACKWARD"."""
    return pb.CompatibilityLevel.Name(level).removeprefix("COMPATIBILITY_LEVEL_")


def _cache_cost_bytes(key: _CacheKey) -> int:
    return len(key[1]) + ENTRY_OVERHEAD_BYTES


def _parse_content(content: SchemaContent, references: dict[str, Schema]) -> Schema:
    type_name = pb.SchemaType.Name(content.schema_type).removeprefix("SCHEMA_TYPE_")
    try:
        schema = schemas.parse(type_name, content.text, references, lenient=True)
    except schemas.InvalidSchema as error:
        raise lookups.invalid_schema_error(str(error)) from None
    except ModuleNotFoundError as error:
        error_message = f"a node cannot parse {type_name} schemas, because {error}"
        raise StreamlogError(Reason.SCHEMA_PARSER_MISSING, error_message) from None
    # These properties may be computed on first use, which must not happen on the event loop.
    _ = schema.fingerprint, schema.canonical, schema.normalized
    return schema


def _find_incompatibilities(
    level_name: str, new_schema: Schema, earlier_schemas_newest_first: dict[str, Schema]
) -> list[str]:
    version_labels = list(reversed(earlier_schemas_newest_first))
    earlier_schemas = [earlier_schemas_newest_first[name] for name in version_labels]
    return schemas.incompatibilities(
        schemas.Compatibility(level_name), new_schema, earlier_schemas, version_labels
    )
