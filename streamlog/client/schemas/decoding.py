"""Decodes keys and values by their registered schemas, for tools that show records.

A key or value that cannot be decoded never raises an error. Any binary value may happen to begin
like the header with a schema id. A tool therefore shows the stored bytes, as it would without a
registry, unless it gets a `DecodedValue`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any, Final

from streamlog.client.errors import ClientError, PermissionDenied, SchemaRejected, SchemaUnknown
from streamlog.client.schemas.cache import ERROR_TTL_MS, RegistryAbsent, SchemaCache
from streamlog.schemas import InvalidPayload, Schema, split_header

LOAD_TIMEOUT_MS: Final = 5_000
"""How long `load` waits for one schema."""
FAILED_LOOKUPS_MAX: Final = 8
"""After this many failed schema lookups in one batch, `load` skips the batch's higher ids."""
EARLIER_IDS_MAX: Final = 256
"""How many schema ids of earlier batches are kept for `decode`."""
_UNKNOWN_SCHEMA_TEXT: Final = "The registry has no schema with the id {}."
_SCHEMA_NOT_LOOKED_UP_TEXT: Final = (
    "The schema was not looked up, because too many other ids were unknown."
)


@dataclass(frozen=True, slots=True)
class DecodedValue:
    """A record's key or value, decoded with its schema from the registry."""

    schema_id: int
    value: Any
    """The decoded fields, or a single value if the schema describes one."""


@dataclass(frozen=True, slots=True)
class UndecodableValue:
    """A key or a value that seems to begin with a schema id, but could not be decoded."""

    schema_id: int
    problem: str
    """Why the key or value could not be decoded, in one or more complete sentences for the user."""
    is_unknown: bool = False
    """Whether the id is not known to belong to a schema, so the bytes may be any binary data."""


class LenientDecoder:
    """Decodes keys and values by their registered schemas for display, and never raises for bad data.

    Call `load` once per batch, and then `decode` for each key and value. Each reader needs its own
    decoder, and readers may share the cache.
    """

    def __init__(self, cache: SchemaCache) -> None:
        self._cache = cache
        self._schemas_by_id: dict[int, Schema | str | None] = {}
        """By schema id: the schema, a text that says why it is unavailable, or None without a registry."""
        self._registry_outage: tuple[float, str] = (0, "")
        """The event loop's time until which no schema is fetched after a failure, and that failure."""

    async def load(self, values: Iterable[bytes | None]) -> None:
        """Fetch the schemas whose ids these keys and values carry. `decode` reports any failures."""
        schema_headers = {value[:5] for value in values if value and value[0] == 0}
        schema_ids = sorted(
            parsed_header[0]
            for parsed_header in map(split_header, schema_headers)
            if parsed_header and parsed_header[0]
        )
        failed_lookup_count = 0
        # Registered ids are small, so they come before the ids that binary values seem to have.
        for schema_id in schema_ids:
            self._schemas_by_id.pop(schema_id, None)
            if (schema := self._cache.get_if_fresh(schema_id)) is not None:
                self._schemas_by_id[schema_id] = schema
            elif failed_lookup_count < FAILED_LOOKUPS_MAX:
                schema_or_problem = self._schemas_by_id[schema_id] = await self._fetch(schema_id)
                failed_lookup_count += isinstance(schema_or_problem, str)
        while len(self._schemas_by_id) > len(schema_ids) + EARLIER_IDS_MAX:
            del self._schemas_by_id[next(iter(self._schemas_by_id))]

    def decode(
        self, value: bytes | None, *, native: bool = False
    ) -> DecodedValue | UndecodableValue | None:
        """Decode a key or a value that was passed to `load`. Return None if it has no schema id.

        With `native`, fields have Python types such as datetime. By default, they have JSON's types.
        """
        if (
            not value
            or value[0]
            or (id_and_payload := split_header(value)) is None
            or not id_and_payload[0]
        ):
            return None
        schema_id, payload = id_and_payload
        schema = self._schemas_by_id.get(schema_id, _SCHEMA_NOT_LOOKED_UP_TEXT)
        if schema is None:
            return None
        if isinstance(schema, str):
            return UndecodableValue(
                schema_id,
                schema,
                schema in (_SCHEMA_NOT_LOOKED_UP_TEXT, _UNKNOWN_SCHEMA_TEXT.format(schema_id)),
            )
        try:
            return DecodedValue(schema_id, schema.decode(payload, native=native))
        except InvalidPayload as error:
            return UndecodableValue(
                schema_id, f"The payload does not match schema {schema_id}. {error}"
            )

    async def _fetch(self, schema_id: int) -> Schema | str | None:
        read_clock_s = asyncio.get_running_loop().time
        if read_clock_s() < self._registry_outage[0] and not self._cache.has(schema_id):
            return self._registry_outage[1]
        try:
            async with asyncio.timeout(LOAD_TIMEOUT_MS / 1000):
                return await self._cache.get(schema_id)
        except RegistryAbsent:
            return None
        except SchemaUnknown:
            return _UNKNOWN_SCHEMA_TEXT.format(schema_id)
        except PermissionDenied:
            return (
                f"You may not read schema {schema_id}. You need READ on one of its subjects, "
                "and on the subjects that it refers to."
            )
        except SchemaRejected as error:
            return f"Schema {schema_id} cannot be parsed. {error.message}"
        except ModuleNotFoundError as error:
            problem = f"Schemas cannot be read, because {error}"
        except ClientError as error:
            problem = f"The schema registry did not answer: {error.message}."
        except TimeoutError:
            problem = f"The schema registry did not answer within {LOAD_TIMEOUT_MS // 1000} s."
        self._registry_outage = (read_clock_s() + ERROR_TTL_MS / 1000, problem)
        return problem
