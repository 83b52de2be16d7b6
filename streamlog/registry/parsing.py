"""Parses and compares schemas on the node's worker, and caches the parsed ones.

One job runs at a time, even after its caller has given up, so the registry never takes all of the
worker's threads. A format's libraries are imported on first use, because most nodes never need them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final, TypeVar

from replication.ports import Worker
from replication.tasks import TaskOwner
from streamlog import schemas
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.subjects import ENTRY_BYTES
from streamlog.partitions.leader_calls import unavailable
from streamlog.registry import lookups
from streamlog.registry.lookups import Source
from streamlog.registry.state import Content, State, Version
from streamlog.schemas import Schema
from streamlog.v1 import schema_service_pb2 as pb

CACHED_BYTES_MAX: Final = 4 << 20
"""The most schema text that is cached. A parsed schema takes many times the memory of its text."""
COMPARED_BYTES_MAX: Final = 4 << 20
"""The most text of earlier versions that one job of a transitive compatibility check holds."""

ResultT = TypeVar("ResultT")
_Key = tuple[int, str, tuple[tuple[str, bytes], ...]]


class Parser:
    """Parses, caches and compares schemas on the node's worker. Every method raises StreamlogError."""

    def __init__(self, worker: Worker, tasks: TaskOwner) -> None:
        self._worker, self._tasks = worker, tasks
        self._turn = asyncio.Lock()
        self._cache: dict[_Key, Schema] = {}
        """The parsed schemas, with the least recently used one first."""
        self._cached_bytes = 0

    async def parse(self, source: Source) -> Schema:
        """Parse a schema and everything that it refers to."""
        parsed: dict[tuple[str, int], Schema] = {}
        for version, content in source.referenced:
            parsed[version] = await self._parse(content, parsed)
        return await self._parse(source.content, parsed)

    async def content(self, source: Source, *, normalize: bool = False) -> Content:
        """Return the form in which the schema would be stored."""
        parsed, given = await self.parse(source), source.content
        if normalize:
            return Content(given.schema_type, parsed.normalized, tuple(sorted(given.references)))
        return given._replace(text=parsed.canonical)

    async def message(self, state: State, schema_id: int, *, serialized: bool) -> pb.Schema:
        """Return a stored schema for a response. Only a serialized Protobuf schema is parsed."""
        content = state.content(schema_id)
        if serialized and content.schema_type == pb.SCHEMA_TYPE_PROTOBUF:
            parsed = await self.parse(lookups.stored_source(state, schema_id))
            content = content._replace(text=await self.run(lambda: parsed.serialized))
        return content.message()

    async def find(
        self, state: State, versions: Sequence[Version], content: Content, *, normalize: bool
    ) -> Version | None:
        """Return the newest version that has this content, preferring versions that are not deleted."""
        ordered = sorted(versions, key=lambda each: (each.deleted, -each.number))
        for version in ordered:
            if state.content(version.schema_id) == content:
                return version
        for version in ordered:
            if await self.is_same(state, version.schema_id, content, normalize=normalize):
                return version
        return None

    async def is_same(
        self, state: State, schema_id: int, content: Content, *, normalize: bool = False
    ) -> bool:
        """Return whether a registered schema, if it were registered now, would be stored as `content`.

        Its text may differ, because it was not normalized or because another release wrote it.
        """
        stored = state.content(schema_id)
        same_references = sorted(stored.references) == sorted(content.references)
        if stored.schema_type != content.schema_type or not same_references:
            return False
        await asyncio.sleep(0)  # A subject may have many versions, which are all in the cache.
        try:
            today = await self.content(lookups.stored_source(state, schema_id), normalize=normalize)
        except StreamlogError as error:
            if error.reason is not Reason.INVALID_SCHEMA:
                raise
            return False
        return today.text == content.text

    async def problems(
        self, state: State, level: pb.CompatibilityLevel, new: Source, versions: Sequence[Version]
    ) -> list[str]:
        """Return why the new schema is incompatible with these versions, which are sorted oldest first.

        A flaw that only an import tolerates raises INVALID_SCHEMA.
        """
        parsed, name = await self.parse(new), level_name(level)
        if parsed.flaw:
            raise lookups.invalid_schema(parsed.flaw)
        if level == pb.COMPATIBILITY_LEVEL_NONE:
            return []
        left = list(versions if name.endswith("_TRANSITIVE") else versions[-1:])
        while left:
            earlier: dict[str, Schema] = {}
            size_bytes = 0
            while left and size_bytes < COMPARED_BYTES_MAX:
                version = left.pop()
                source = lookups.stored_source(state, version.schema_id)
                size_bytes += len(source.content.text)
                await asyncio.sleep(0)
                try:
                    earlier[f"version {version.number}"] = await self.parse(source)
                except StreamlogError as error:
                    if error.reason is not Reason.INVALID_SCHEMA:
                        raise
                    why = f"This release cannot parse version {version.number}, so delete it"
                    return [f"{why} or set the compatibility level NONE. {error.message}"]
            if problems := await self.run(partial(_compared, name, parsed, earlier)):
                return problems
        return []

    async def _parse(self, content: Content, parsed: dict[tuple[str, int], Schema]) -> Schema:
        references = {ref.name: parsed[ref.subject, ref.version] for ref in content.references}
        fingerprints = tuple((name, each.fingerprint) for name, each in references.items())
        key = content.schema_type, content.text, fingerprints
        if (schema := self._cache.get(key)) is None:
            schema = await self.run(partial(_parsed, content, references))
        if self._cache.pop(key, None) is None:
            self._cached_bytes += _cost_bytes(key)
        self._cache[key] = schema
        while self._cached_bytes > CACHED_BYTES_MAX:
            del self._cache[oldest := next(iter(self._cache))]
            self._cached_bytes -= _cost_bytes(oldest)
        return schema

    async def run(self, work: Callable[[], ResultT]) -> ResultT:
        """Run a job on the worker, after the earlier jobs of this parser have ended."""
        outcomes: list[ResultT | Exception] = []

        async def job() -> None:
            try:
                outcomes.append(await self._worker.run(work))
            except Exception as error:
                outcomes.append(error)

        await self._turn.acquire()
        task = self._tasks.start(job(), "parsing of a schema")
        if task is None:
            self._turn.release()
        else:
            task.add_done_callback(lambda _: self._turn.release())
            await asyncio.wait([task])  # Cancelling this wait does not cancel the task.
        if not outcomes:
            raise unavailable("the node is stopping")
        if isinstance(outcome := outcomes[0], Exception):
            raise outcome
        return outcome


def level_name(level: pb.CompatibilityLevel) -> str:
    """Return a name such as "BACKWARD"."""
    return pb.CompatibilityLevel.Name(level).removeprefix("COMPATIBILITY_LEVEL_")


def _cost_bytes(key: _Key) -> int:
    return len(key[1]) + ENTRY_BYTES


def _parsed(content: Content, references: dict[str, Schema]) -> Schema:
    name = pb.SchemaType.Name(content.schema_type).removeprefix("SCHEMA_TYPE_")
    try:
        schema = schemas.parse(name, content.text, references, lenient=True)
    except schemas.InvalidSchema as error:
        raise lookups.invalid_schema(str(error)) from None
    except ModuleNotFoundError as error:
        why = f"a node cannot parse {name} schemas, because {error}"
        raise StreamlogError(Reason.SCHEMA_PARSER_MISSING, why) from None
    # These properties may be computed on first use, which must not happen on the event loop.
    _ = schema.fingerprint, schema.canonical, schema.normalized
    return schema


def _compared(level: str, new: Schema, newest_first: dict[str, Schema]) -> list[str]:
    names = list(reversed(newest_first))
    earlier = [newest_first[name] for name in names]
    return schemas.incompatibilities(schemas.Compatibility(level), new, earlier, names)
