"""Holds a consumer's records back until the schemas that they name have been fetched.

A deserializer is an ordinary function, so it cannot wait. The consumer asks here first. The fetch
runs in a task of its own, because a poll with a short timeout would cancel it every time.

Invariant: an outage of the registry or a missing permission never makes a record undecodable, so it
cannot turn a good record into a dead letter.
"""

# ruff: noqa: SLF001 - the deserializer is a part of the client

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from operator import attrgetter
from typing import Final, Protocol

from streamlog.client.errors import ClientError, client_defect_error
from streamlog.client.log import LOG
from streamlog.client.records import ConsumerRecord
from streamlog.client.tasks import Tasks
from streamlog.schemas.header import HEADER_BYTES

RETRY_S: Final = 1.0


class SchemaFetchingDeserializer(Protocol):
    """The methods of `SchemaDeserializer` with which a consumer fetches missing schemas in advance."""

    def _lacks_schema(self, header: bytes) -> bool: ...
    async def _fetch_schema(self, header: bytes) -> None: ...


class SchemaPrefetcher:
    """Fetches the schemas that one consumer's records need, one schema at a time."""

    def __init__(
        self,
        of_key: SchemaFetchingDeserializer | None,
        of_value: SchemaFetchingDeserializer | None,
        wake: Callable[[], None],
    ) -> None:
        """Prefetch for the key deserializer `of_key` and the value deserializer `of_value`.

        `wake` is called whenever a schema fetch ends, so that the consumer tries the waiting records
        again.
        """
        deserializers_by_part = {"key": of_key, "value": of_value}
        self._deserializers = [
            (attrgetter(field_name), deserializer)
            for field_name, deserializer in deserializers_by_part.items()
            if deserializer
        ]
        self._wake_reader = wake
        self._tasks = Tasks(
            lambda error: self._finish_fetch(client_defect_error("consumer", error))
        )
        self._is_fetching = False
        self._last_schema_header = b""
        """The leading bytes of a key or value that hold the id of the schema that was fetched last."""
        self._last_fetch_error: ClientError | None = None

    def ready(self, records: Sequence[ConsumerRecord]) -> int:
        """Return how many of the first records can be deserialized, because their schemas are cached.

        If the very first record lacks a schema, start fetching that schema and return 0. If the previous
        fetch of that same schema failed, raise its ClientError once instead.
        """
        ready_count = len(records)
        for get_key_or_value, deserializer in self._deserializers:
            schema_headers = [
                (get_key_or_value(record) or b"")[:HEADER_BYTES] for record in records[:ready_count]
            ]
            # The headers are checked in the order of their first use.
            uncached_header = next(
                filter(deserializer._lacks_schema, dict.fromkeys(schema_headers)), None
            )
            if uncached_header is not None and not (
                ready_count := schema_headers.index(uncached_header)
            ):
                self._start_fetch(deserializer, uncached_header, records[0])
                break
        return ready_count

    async def close(self) -> None:
        """Cancel the running schema fetch, if there is one."""
        await self._tasks.close()

    def _start_fetch(
        self,
        deserializer: SchemaFetchingDeserializer,
        schema_header: bytes,
        first_record: ConsumerRecord,
    ) -> None:
        error = self._last_fetch_error
        self._last_fetch_error = None
        if error is not None and schema_header == self._last_schema_header:
            error.add_note(
                f"needed for {first_record.topic}/{first_record.partition} at offset {first_record.offset}"
            )
            raise error
        if not self._is_fetching:
            self._is_fetching = True
            self._last_schema_header = schema_header
            self._tasks.start(self._fetch(deserializer, schema_header))

    async def _fetch(self, deserializer: SchemaFetchingDeserializer, schema_header: bytes) -> None:
        failure = None
        try:
            await deserializer._fetch_schema(schema_header)
        except ClientError as error:
            if error.retriable:
                log_fields = {"schema_id": int.from_bytes(schema_header), "error": str(error)}
                LOG.warning("schema_fetch_failed", extra=log_fields)
                await asyncio.sleep(RETRY_S)
            else:
                failure = error
        self._finish_fetch(failure)

    def _finish_fetch(self, error: ClientError | None) -> None:
        self._is_fetching = False
        self._last_fetch_error = error
        self._wake_reader()
