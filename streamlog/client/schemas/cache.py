"""Fetches schemas from the registry by their ids, and keeps them parsed.

The cache starts no tasks. The first caller that needs a schema fetches it, and the others wait for
that caller. If it is cancelled, the next one takes over.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from math import inf
from typing import Final
from weakref import WeakValueDictionary

from streamlog.client.errors import (
    ClientError,
    PermissionDenied,
    SchemaRejected,
    SchemaUnknown,
    copy_error,
    local_error,
)
from streamlog.client.operate.schemas import (
    SchemaDefinition,
    SchemaReference,
    SchemaRegistryMethods,
    schema_to_proto,
)
from streamlog.model.errors import UNIMPLEMENTED, Reason
from streamlog.model.subjects import REFERENCES_MAX
from streamlog.schemas import InvalidSchema, Schema, parse

SCHEMAS_MAX: Final = 1_000
SCHEMAS_BYTES_MAX: Final = 32 << 20
"""The limit on the total size of the cached schemas' texts, including the schemas they refer to."""
CACHED_ERRORS_MAX: Final = 10_000
SCHEMA_TTL_MS: Final = 300_000
"""How long a cached schema is used before it is fetched again.

It must expire because importing schemas into the registry can give its id to another schema.
"""
REFRESH_TIMEOUT_MS: Final = 1_000
"""How long a caller waits for the registry if an expired schema could serve instead."""
STALE_REUSE_MS: Final = 30_000
"""How long an expired schema is used again after the registry has failed to answer."""
ERROR_TTL_MS: Final = 10_000
"""How long the cache remembers that an id is unknown or forbidden, or that there is no registry."""

_ReferencedSchemas = dict[tuple[str, int | None], SchemaDefinition]
"""Referenced schemas by subject and version. Each comes after those that it refers to."""


class RegistryAbsent(SchemaUnknown):
    """The cluster has no schemas, because it is too old or its registry is empty."""


@dataclass(slots=True)
class _CachedSchema:
    schema: Schema
    size_bytes: int
    fresh_until_ms: float


class _FetchLock(asyncio.Lock):
    """The lock for fetching one schema. It exists while a caller holds it or waits for it."""

    failure: ClientError | None = None
    """The error of the last attempt, which the callers that waited for that attempt share."""


class SchemaCache:
    """Fetches schemas from the registry by id, and caches a limited number of them in parsed form.

    Use it on one event loop. It needs no closing, and works for as long as its `Admin` is open.
    """

    def __init__(self, admin: SchemaRegistryMethods, *, expects_schemas: bool = False) -> None:
        """Create an empty cache that fetches schemas through `admin`.

        After the registry has reported that it is empty, lookups normally pause for a while. With
        `expects_schemas`, every new id is looked up anyway.
        """
        self._admin = admin
        self._metadata = admin._metadata  # noqa: SLF001  # Both are parts of the client.
        self._now_ms = self._metadata.environment.clock.monotonic_ms
        self._entries: dict[int, _CachedSchema] = {}
        """The schemas by id, in the order in which they were fetched."""
        self._size_bytes = 0
        self._cached_errors: dict[int | None, tuple[float, ClientError]] = {}
        """Errors by id, with the times at which they expire. The key None stands for all ids."""
        self._fetch_locks: WeakValueDictionary[int, _FetchLock] = WeakValueDictionary()
        self._expects_schemas = expects_schemas

    def get_if_fresh(self, schema_id: int) -> Schema | None:
        """Return a schema without waiting, or None if `get` has to fetch or refresh it."""
        entry = self._entries.get(schema_id)
        return entry.schema if entry and self._now_ms() < entry.fresh_until_ms else None

    def has(self, schema_id: int) -> bool:
        """Return whether a schema with this id is cached, even an expired one."""
        return schema_id in self._entries

    def has_fresh_result(self, schema_id: int) -> bool:
        """Return whether the id needs no fetch, because an unexpired result for it is cached.

        That result is the schema, or the fact that the id is unknown or its schema cannot be parsed.
        """
        cached_error = self._cached_error(schema_id, self._now_ms())
        return isinstance(cached_error, SchemaUnknown | SchemaRejected) or bool(
            self.get_if_fresh(schema_id)
        )

    def known(self, schema_id: int) -> Schema | None:
        """Return the cached schema even if it has expired, or raise the cached error for this id.

        Return None if neither is cached. This never fetches, and any thread may call it.
        """
        if entry := self._entries.get(schema_id):
            return entry.schema
        if cached_error := self._cached_error(schema_id, -inf):
            raise copy_error(cached_error)
        return None

    def _cached_error(self, schema_id: int, now_ms: float) -> ClientError | None:
        for key in (schema_id, None):
            if (expiry_and_error := self._cached_errors.get(key)) and now_ms < expiry_and_error[0]:
                return expiry_and_error[1]
        return None

    async def get(self, schema_id: int) -> Schema:
        """Return the schema with an id. An expired one is returned if the registry does not answer.

        Raises:
            SchemaUnknown: No schema has this id. It is a `RegistryAbsent` if there is no registry.
            PermissionDenied: The user may not read the schema, or one that it refers to.
            SchemaRejected: This release cannot parse the schema.
            ClientError: The registry did not answer.
            ModuleNotFoundError: The extra `schemas` is not installed.
        """
        if schema := self.get_if_fresh(schema_id):
            return schema
        fetch_lock = self._fetch_locks.setdefault(schema_id, _FetchLock())
        earlier_failure = fetch_lock.failure
        async with fetch_lock:
            if schema := self.get_if_fresh(schema_id):
                return schema
            if fetch_lock.failure and fetch_lock.failure is not earlier_failure:
                raise copy_error(fetch_lock.failure)
            if cached_error := self._cached_error(schema_id, self._now_ms()):
                raise copy_error(cached_error)
            expired_entry = self._entries.get(schema_id)
            try:
                async with asyncio.timeout(REFRESH_TIMEOUT_MS / 1000 if expired_entry else None):
                    definition = await self._fetch(schema_id)
                    referenced_schemas = await self._fetch_references(definition.references, {})
                return self._store(
                    schema_id, await self._parse(definition, referenced_schemas), referenced_schemas
                )
            except (SchemaUnknown, SchemaRejected, PermissionDenied) as error:
                self._cache_error(schema_id, error)
                raise
            except (ClientError, TimeoutError) as error:
                if expired_entry is None:
                    fetch_lock.failure = (
                        copy_error(error) if isinstance(error, ClientError) else None
                    )
                    raise
                expired_entry.fresh_until_ms = self._now_ms() + STALE_REUSE_MS
                return expired_entry.schema

    async def parse_definition(self, definition: SchemaDefinition) -> Schema:
        """Parse a schema, after fetching those that it refers to. The result is not cached."""
        schema_to_proto(definition)  # This checks the types of its parts.
        return await self._parse(
            definition, await self._fetch_references(definition.references, {})
        )

    async def _fetch(self, schema_id: int) -> SchemaDefinition:
        try:
            return await self._admin.get_schema(schema_id)
        except ClientError as error:
            is_old_node = (
                error.reason == Reason.UNSUPPORTED_VERSION.name or error.code == UNIMPLEMENTED
            )
            if not is_old_node and (self._expects_schemas or "is_empty" not in error.metadata):
                raise
        reason = Reason.UNKNOWN_SCHEMA
        message = "the schema is unknown, because the cluster has no schemas"
        raise RegistryAbsent(message, reason=reason.name, code=reason.info.code)

    async def _fetch_references(
        self, references: Iterable[SchemaReference], referenced_schemas: _ReferencedSchemas
    ) -> _ReferencedSchemas:
        """Fetch the schemas that `references` name, and those that they refer to, from the registry.

        They are added to `referenced_schemas`, which is also returned.
        """
        for reference in references:
            if (reference.subject, reference.version) not in referenced_schemas:
                registered_schema = await self._admin.get_subject_version(
                    reference.subject,
                    reference.version or "latest",
                    include_deleted=bool(reference.version),
                )
                await self._fetch_references(
                    registered_schema.schema.references, referenced_schemas
                )
                referenced_schemas[reference.subject, reference.version] = registered_schema.schema
                if len(referenced_schemas) > REFERENCES_MAX:
                    error_message = f"the schema refers to more than {REFERENCES_MAX} schemas"
                    raise local_error(Reason.INVALID_SCHEMA, error_message)
        return referenced_schemas

    async def _parse(
        self, definition: SchemaDefinition, referenced_schemas: _ReferencedSchemas
    ) -> Schema:
        try:
            parse_call = partial(_parse_with_references, definition, referenced_schemas)
            schema: Schema = await self._metadata.environment.offload(parse_call)
        except InvalidSchema as error:
            raise local_error(Reason.INVALID_SCHEMA, str(error)) from None
        return schema

    def _store(
        self, schema_id: int, schema: Schema, referenced_schemas: _ReferencedSchemas
    ) -> Schema:
        previous_schema = self._evict(schema_id)
        self._cached_errors.pop(schema_id, None)
        if previous_schema is not None and previous_schema.fingerprint == schema.fingerprint:
            schema = (
                previous_schema  # Callers may have cached things by the identity of the schema.
            )
        size_bytes = len(schema.canonical) + sum(
            len(referenced_schema.text) for referenced_schema in referenced_schemas.values()
        )
        while self._entries and (
            len(self._entries) >= SCHEMAS_MAX or self._size_bytes + size_bytes > SCHEMAS_BYTES_MAX
        ):
            self._evict(next(iter(self._entries)))
        self._entries[schema_id] = _CachedSchema(schema, size_bytes, self._now_ms() + SCHEMA_TTL_MS)
        self._size_bytes += size_bytes
        return schema

    def _evict(self, schema_id: int) -> Schema | None:
        if (entry := self._entries.pop(schema_id, None)) is None:
            return None
        self._size_bytes -= entry.size_bytes
        return entry.schema

    def _cache_error(self, schema_id: int, error: ClientError) -> None:
        self._evict(schema_id)
        key = None if isinstance(error, RegistryAbsent) else schema_id
        self._cached_errors.pop(key, None)
        if len(self._cached_errors) >= CACHED_ERRORS_MAX:
            del self._cached_errors[next(iter(self._cached_errors))]
        self._cached_errors[key] = (self._now_ms() + ERROR_TTL_MS, copy_error(error))


def _parse_with_references(
    definition: SchemaDefinition, referenced_schemas: _ReferencedSchemas
) -> Schema:
    parsed_schemas: dict[tuple[str, int | None], Schema] = {}

    def one(schema_definition: SchemaDefinition) -> Schema:
        references = {
            reference.name: parsed_schemas[reference.subject, reference.version]
            for reference in schema_definition.references
        }
        return parse(
            schema_definition.schema_type.upper(), schema_definition.text, references, lenient=True
        )

    for subject_and_version, referenced_schema in referenced_schemas.items():
        parsed_schemas[subject_and_version] = one(referenced_schema)
    return one(definition)
