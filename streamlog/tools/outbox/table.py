"""Runs the SQL that reads, updates and deletes the rows of the PostgreSQL outbox table.

All statements run on the session whose advisory locks make this process the table's only reader.

Invariant: a row's `batch` column is set, or the row is deleted, only while `lock_rows` holds the
row with the content that was read.
"""
# ruff: noqa: S608 - statements are put together from constants and the quoted name of the table

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from typing import Any, Final, NamedTuple
from uuid import UUID

from psycopg import AsyncConnection, AsyncRawCursor, ProgrammingError
from psycopg.conninfo import conninfo_to_dict
from psycopg.postgres import types
from psycopg.sql import Identifier

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.redaction import redact_urls

CREATE_TABLE_SQL: Final = """\
CREATE TABLE {table} (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    topic text NOT NULL,
    key text, -- or bytea, uuid, bigint
    value text, -- or bytea, jsonb
    headers jsonb CHECK (jsonb_typeof(headers) = 'object'),
    batch text -- only the reader sets it
);
CREATE INDEX ON {table} (topic) WHERE batch IS NOT NULL;"""
ROUND_ROWS: Final = 2_000
ROUND_BYTES: Final = 4 << 20
ROW_BYTES_MAX: Final = 16 << 20
"""The largest outbox row that can be sent, in bytes, because no topic accepts a larger record.

A larger row is read without its key and value, and is the last row that its query returns.
"""
SESSION_TIMEOUT_MS: Final = 10_000
OID_ADVISORY_LOCK_CLASS: Final = int.from_bytes(b"SLOB")
"""The first key of the PostgreSQL advisory lock that a reader takes on the outbox table's OID.

Readers of earlier versions take only this lock, and not the one on the table's name.
"""
NAME_LOCK_CLASS: Final = int.from_bytes(b"SLON")
"""The first key of the PostgreSQL advisory lock that a reader takes on the outbox table's name.

That lock outlasts a migration that recreates the table.
"""

RowId = int | UUID

_SESSION_SETUP_SQL: Final = f"""
    SET idle_session_timeout = {SESSION_TIMEOUT_MS}; SET tcp_user_timeout = {SESSION_TIMEOUT_MS};
    SET idle_in_transaction_session_timeout = {SESSION_TIMEOUT_MS};
    SET lock_timeout = {SESSION_TIMEOUT_MS}; SET statement_timeout = 0;
    SET synchronous_commit = on; SET default_transaction_isolation = 'read committed';
    SET client_encoding = 'UTF8'; SET row_security = off; SET jit = off"""
_TRY_LOCK_SQL: Final = """
    SELECT pg_try_advisory_lock($1, hashtext(relnamespace::regnamespace::text || '.' || relname))
        AND pg_try_advisory_lock($2, oid::int)
    FROM pg_class WHERE oid = $3::oid"""
_COLUMN_TYPES_SQL: Final = """
    SELECT $1::regclass::oid, t.id, t.key, t.value, t.topic, t.headers, t.batch
    FROM (SELECT) one LEFT JOIN {table} t ON false"""
_TOPIC_SQL: Final = "coalesce(t.topic::text, '')"
_ROW_SIZE_SQL: Final = """(coalesce(octet_length({key}), 0)::bigint + coalesce(octet_length({value}), 0)
    + coalesce(octet_length(t.headers::text), 0))"""
_ROW_VERSION_SQL: Final = f"""CASE WHEN {_ROW_SIZE_SQL} <= {ROW_BYTES_MAX}
    THEN hashtextextended(ROW(t.topic, t.key, t.value, t.headers)::text, 0) ELSE {_ROW_SIZE_SQL} END"""
_ROW_COLUMNS_SQL: Final = f"""
    t.id, {_TOPIC_SQL}, CASE WHEN {_ROW_SIZE_SQL} <= {ROW_BYTES_MAX} THEN {{key}} END,
    CASE WHEN {_ROW_SIZE_SQL} <= {ROW_BYTES_MAX} THEN {{value}} END,
    CASE coalesce(jsonb_typeof(to_jsonb(t.headers)), 'null') WHEN 'null' THEN ARRAY[]::text[]
        WHEN 'object' THEN ARRAY(SELECT ARRAY[h.key, h.value] FROM jsonb_each_text(to_jsonb(t.headers)) h)
    END, {_ROW_SIZE_SQL}, t.batch, {_ROW_VERSION_SQL}"""
_ROWS_WITH_BATCH_ID_SQL: Final = f"""
    SELECT {_ROW_COLUMNS_SQL} FROM {{table}} t WHERE t.batch IS NOT NULL AND {_TOPIC_SQL} = (
        SELECT min({_TOPIC_SQL}) FROM {{table}} t WHERE t.batch IS NOT NULL AND {_TOPIC_SQL} <> ALL($1))
    ORDER BY t.id"""
_OLDEST_ROWS_SQL: Final = f"""
    WITH oldest AS (
        SELECT t.id, {_ROW_SIZE_SQL} AS size FROM {{table}} t
        WHERE {_TOPIC_SQL} <> ALL($1) AND t.id <> ALL($2::{{id}}[]) AND (t.key IS NULL
            OR ({_TOPIC_SQL}, {{key}}) NOT IN (SELECT {_TOPIC_SQL}, {{key}} FROM {{table}} t
                WHERE t.id = ANY($2) AND t.key IS NOT NULL))
        ORDER BY t.id LIMIT $3)
    SELECT {_ROW_COLUMNS_SQL}
    FROM (SELECT id, sum(size) OVER (ORDER BY id) - size AS before FROM oldest) o
        JOIN {{table}} t ON t.id = o.id
    WHERE o.before < $4 ORDER BY t.id"""
_WHERE_IDS_SQL: Final = "WHERE id = ANY($1::{id}[])"
_LOCK_ROWS_SQL: Final = f"SELECT t.id, t.batch, {_ROW_VERSION_SQL} FROM {{table}} t {_WHERE_IDS_SQL} FOR UPDATE SKIP LOCKED"
_UNCONVERTED_TYPE_OIDS: Final = {types[name].oid for name in ("bytea", "text", "varchar", "bpchar")}
_ID_TYPES: Final = {types[name].oid: name for name in ("int2", "int4", "int8", "numeric", "uuid")}


class OutboxRow(NamedTuple):
    """A row of the outbox table, as it was read."""

    id: RowId
    topic: str
    key: str | bytes | None
    value: str | bytes | None
    headers: list[list[Any]] | None
    """The headers, or None if the column holds something other than a JSON object."""
    size_bytes: int
    batch: str | None
    """The identity, as JSON, of the record batch that the row was assigned to, or None.

    If it is set, the row may already have been sent.
    """
    version: int = 0
    """A hash of the content, which shows whether the row was updated since."""


class RowLocks(NamedTuple):
    """Which outbox rows `OutboxTable.lock_rows` could lock, and which another transaction holds.

    A row that was updated or deleted since it was read is in neither set.
    """

    acquired: set[RowId]
    """The rows that this transaction has locked, and that are unchanged."""
    busy: set[RowId]
    """The rows that another transaction has locked."""


class TableChanged(Exception):
    """The table was recreated, or a column has another type. The reader must start over."""


def quote_table_name(name: str) -> str:
    """Return a table's name quoted for SQL. Raises CommandFailed."""
    parts = name.split(".")
    if redact_urls(name) != name:  # PostgreSQL would repeat a part of it, which nothing recognises.
        raise CommandFailed(
            "--table looks like a connection string; give that as --dsn", EXIT_USAGE
        )
    if len(parts) > 2 or not all(
        part.isprintable() and 0 < len(part.encode()) < 64 for part in parts
    ):
        raise CommandFailed(
            f"--table {name!r} is not TABLE or SCHEMA.TABLE, of 1 to 63 bytes each", EXIT_USAGE
        )
    return Identifier(*parts).as_string()


def connection_options(dsn: str) -> dict[str, Any]:
    """Return psycopg's connection options for a DSN.

    Raises CommandFailed if the DSN is invalid or has a password. The message never quotes the DSN.
    """
    try:
        dsn_options = conninfo_to_dict(dsn)
    except (ProgrammingError, UnicodeError):
        raise CommandFailed(
            "--dsn is neither postgresql://USER@HOST/DATABASE nor 'host=… user=… dbname=…'",
            EXIT_USAGE,
        ) from None
    # Search the raw text too: libpq reads a badly escaped password as a host or port, and prints it.
    text = " ".join([dsn, *(f"{key}=" for key in dsn_options)])
    if re.search(r"://.*:.*@|(password|secret|_key)\s*=", text, re.IGNORECASE):
        raise CommandFailed(
            "--dsn has a password, which the process list shows; put it into ~/.pgpass, or into a"
            " file of that form that passfile=FILE names",
            EXIT_USAGE,
        )
    return {
        "fallback_application_name": "streamlog outbox",
        "target_session_attrs": "read-write",
        "connect_timeout": SESSION_TIMEOUT_MS // 1_000,
        "keepalives_idle": SESSION_TIMEOUT_MS // 1_000,
        "tcp_user_timeout": SESSION_TIMEOUT_MS,
        **dsn_options,
    }


class OutboxTable:
    """Runs the SQL statements on the outbox table, in one PostgreSQL session.

    `name` is the table's name, quoted for SQL. The methods raise psycopg.Error.
    """

    def __init__(self, connection: AsyncConnection, name: str) -> None:
        self._connection = connection
        self.name = name
        self._oid_and_column_types: tuple[int, ...] = ()
        self._sql_fragments = {"table": name}
        """The parts of the statements that depend on the table."""

    @property
    def has_ordered_ids(self) -> bool:
        """Whether the ids give the order in which the rows were inserted."""
        return self._sql_fragments["id"] != "uuid"

    async def try_become_reader(self) -> bool:
        """Try to take the advisory locks that make this session the table's only reader.

        They last as long as the session, which PostgreSQL ends if it stays idle. Raises CommandFailed
        if the column `id` has an unsupported type.
        """
        await self._execute(_SESSION_SETUP_SQL)
        self._oid_and_column_types = (
            oid,
            id_type,
            key_type,
            value_type,
            *_,
        ) = await self._read_oid_and_column_types()
        if id_type not in _ID_TYPES:
            raise CommandFailed(f"the column id of {self.name} must be a whole number or a uuid")
        self._sql_fragments["id"] = _ID_TYPES[id_type]
        for column, column_type_oid in (("key", key_type), ("value", value_type)):
            self._sql_fragments[column] = f"t.{column}" + "::text" * (
                column_type_oid not in _UNCONVERTED_TYPE_OIDS
            )
        await self.mark([], None)  # A missing permission shows before there are rows.
        await self.delete([])
        if await self._execute(_TRY_LOCK_SQL, NAME_LOCK_CLASS, OID_ADVISORY_LOCK_CLASS, oid) == [
            (True,)
        ]:
            return True
        await self._execute("SELECT pg_advisory_unlock_all()")
        return False

    async def heartbeat(self) -> None:
        """Keep the session alive."""
        await self._execute("SELECT")

    async def next_rows(
        self, postponed_topics: list[str], postponed_row_ids: list[RowId]
    ) -> list[OutboxRow]:
        """Return the next outbox rows to send. Raises TableChanged.

        Rows of an unfinished attempt, whose `batch` column is set, come first, one topic at a time.
        Otherwise return the oldest rows. The postponed topics `postponed_topics` and the postponed rows
        `postponed_row_ids` are skipped, and so are rows with the topic and key of a postponed row.
        """
        raw_rows = await self._execute(
            _ROWS_WITH_BATCH_ID_SQL, postponed_topics
        ) or await self._execute(
            _OLDEST_ROWS_SQL, postponed_topics, postponed_row_ids, ROUND_ROWS, ROUND_BYTES
        )
        if raw_rows and await self._read_oid_and_column_types() != self._oid_and_column_types:
            raise TableChanged
        return list(map(OutboxRow._make, raw_rows))

    @asynccontextmanager
    async def lock_rows(self, rows: Sequence[OutboxRow]) -> AsyncIterator[RowLocks]:
        """Run the block in a transaction that tries to lock these rows, and yield which ones it got.

        It does not wait for rows that others have locked. A row that has changed does not count as
        acquired.
        """
        async with self._connection.transaction():
            batch_and_version_by_id = {
                id_: batch_and_version
                for id_, *batch_and_version in await self._execute(
                    _LOCK_ROWS_SQL, [row.id for row in rows]
                )
            }
            acquired_ids = {
                row.id
                for row in rows
                if batch_and_version_by_id.get(row.id) == [row.batch, row.version]
            }
            skipped_ids = [row.id for row in rows if row.id not in batch_and_version_by_id]
            busy_rows = (
                await self._execute(f"SELECT id FROM {{table}} {_WHERE_IDS_SQL}", skipped_ids)
                if skipped_ids
                else []
            )
            yield RowLocks(acquired_ids, {id_ for (id_,) in busy_rows})

    async def mark(self, rows: Iterable[OutboxRow], batch: str | None) -> None:
        """Set the `batch` column of rows that this transaction has locked, or clear it with None."""
        ids = [row.id for row in rows]
        await self._execute(f"UPDATE {{table}} SET batch = $2 {_WHERE_IDS_SQL}", ids, batch)

    async def delete(self, rows: Iterable[OutboxRow]) -> None:
        """Delete rows that this transaction has locked with `lock_rows`."""
        await self._execute(f"DELETE FROM {{table}} {_WHERE_IDS_SQL}", [row.id for row in rows])

    async def _read_oid_and_column_types(self) -> tuple[int, ...]:
        """Return the table's OID and the types of its columns."""
        async with AsyncRawCursor(self._connection) as cursor:
            await cursor.execute(
                _COLUMN_TYPES_SQL.format(table=self.name), [self.name], prepare=False
            )
            ((oid, *_),) = await cursor.fetchall()
            return oid, *(column.type_code for column in (cursor.description or [])[1:])

    async def _execute(self, statement: str, *values: object) -> list[Any]:
        # Not prepared: a plan for an empty table is a bad one for a backlog.
        async with AsyncRawCursor(self._connection) as cursor:
            await cursor.execute(
                statement.format(**self._sql_fragments), values or None, prepare=False
            )
            return await cursor.fetchall() if cursor.description else []
