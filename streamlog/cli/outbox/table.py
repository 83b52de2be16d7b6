"""The outbox table. Each statement is a transaction, on the session that holds the table's lock."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any, Final, NamedTuple

from psycopg import AsyncConnection, AsyncRawCursor, ProgrammingError
from psycopg.conninfo import conninfo_to_dict
from psycopg.sql import Identifier

from streamlog.cli.failure import EXIT_USAGE, CommandFailed

DEFINITION: Final = """\
CREATE TABLE {table} (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    topic text NOT NULL,
    key text, -- or bytea
    value text, -- or bytea
    headers jsonb CHECK (jsonb_typeof(headers) = 'object'),
    batch text -- only the reader sets it
);
CREATE INDEX ON {table} (topic) WHERE batch IS NOT NULL;"""
ROUND_ROWS: Final = 2_000
ROUND_BYTES: Final = 4 << 20
ROW_BYTES_MAX: Final = 16 << 20
"""No topic takes more. A larger row comes without its content, as the last of its round."""
SESSION_TIMEOUT_MS: Final = 10_000
LOCK_CLASS: Final = int.from_bytes(b"SLOB")

_SESSION: Final = f"""
    SET idle_session_timeout = {SESSION_TIMEOUT_MS}; SET tcp_user_timeout = {SESSION_TIMEOUT_MS};
    SET synchronous_commit = on; SET default_transaction_isolation = 'read committed';
    SET client_encoding = 'UTF8'; SET row_security = off; SET jit = off"""
_MARKED: Final = """
    SELECT id, topic, key, value, ARRAY(SELECT ARRAY[h.key, h.value] FROM jsonb_each_text(headers) h),
        0, batch
    FROM {table} WHERE batch IS NOT NULL
        AND topic = (SELECT min(topic) FROM {table} WHERE batch IS NOT NULL AND topic <> ALL($1))
    ORDER BY id"""
_OLDEST: Final = """
    WITH oldest AS (
        SELECT id, topic, coalesce(octet_length(key), 0)::bigint + coalesce(octet_length(value), 0)
            + coalesce(octet_length(headers::text), 0) AS size
        FROM {table} WHERE topic <> ALL($1) AND id <> ALL($2::bigint[]) AND (key IS NULL
            OR (topic, key) NOT IN (SELECT topic, key FROM {table} WHERE id = ANY($2) AND key IS NOT NULL))
        ORDER BY id LIMIT $3)
    SELECT o.id, o.topic, key, value,
        ARRAY(SELECT ARRAY[h.key, h.value] FROM jsonb_each_text(headers) h), o.size, NULL
    FROM (SELECT *, sum(size) OVER (ORDER BY id) - size AS before FROM oldest) o
        LEFT JOIN {table} t ON t.id = o.id AND o.size <= $5
    WHERE o.before < $4 ORDER BY o.id"""


class Row(NamedTuple):
    """`batch` is its mark: it may have been sent."""

    id: int
    topic: str
    key: str | bytes | None
    value: str | bytes | None
    headers: list[list[Any]]
    size_bytes: int
    batch: str | None


def quoted(name: str) -> str:
    """For SQL. Raises CommandFailed."""
    parts = name.split(".")
    if len(parts) > 2 or not all(p.isprintable() and 0 < len(p.encode()) < 64 for p in parts):
        raise CommandFailed(
            f"--table {name!r} is not TABLE or SCHEMA.TABLE, of 1 to 63 bytes each", EXIT_USAGE
        )
    return Identifier(*parts).as_string()


def connection_options(dsn: str) -> dict[str, Any]:
    """Raises CommandFailed, which repeats nothing of the DSN."""
    try:
        given = conninfo_to_dict(dsn)
    except (ProgrammingError, UnicodeError):
        raise CommandFailed(
            "--dsn is neither postgresql://USER@HOST/DATABASE nor 'host=… user=… dbname=…'",
            EXIT_USAGE,
        ) from None
    # In the text, too: libpq takes a badly escaped password for a host or port, and tells those.
    text = " ".join([dsn, *(f"{key}=" for key in given)])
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
        **given,
    }


class Table:
    """In one session; `name` is quoted. Raises psycopg.Error."""

    def __init__(self, connection: AsyncConnection, name: str) -> None:
        self._connection, self.name = connection, name

    async def try_lock(self) -> bool:
        """It lasts as long as the session, which PostgreSQL ends when it is silent."""
        await self._run(_SESSION)
        await self.mark([], None)  # A missing right or column shows before there are rows.
        await self.delete([])
        lock = "SELECT pg_try_advisory_lock($1, $2::regclass::oid::int)"
        return await self._run(lock, LOCK_CLASS, self.name) == [(True,)]

    async def heartbeat(self) -> None:
        """Keeps the session."""
        await self._run("SELECT")

    async def next_rows(self, held_topics: list[str], held_ids: list[int]) -> list[Row]:
        """All marked rows of one topic, or else the oldest; none with the key of a held row."""
        found = await self._run(_MARKED, held_topics) or await self._run(
            _OLDEST, held_topics, held_ids, ROUND_ROWS, ROUND_BYTES, ROW_BYTES_MAX
        )
        return list(map(Row._make, found))

    async def mark(self, rows: Iterable[Row], batch: str | None) -> None:
        """Durably."""
        ids = [row.id for row in rows]
        await self._run("UPDATE {table} SET batch = $2 WHERE id = ANY($1::bigint[])", ids, batch)

    async def delete(self, rows: Iterable[Row]) -> None:
        """All or none."""
        await self._run("DELETE FROM {table} WHERE id = ANY($1::bigint[])", [r.id for r in rows])

    async def _run(self, statement: str, *values: object) -> list[Any]:
        # Not prepared: a plan for an empty table is a bad one for a backlog.
        async with AsyncRawCursor(self._connection) as cursor:
            await cursor.execute(statement.format(table=self.name), values or None, prepare=False)
            return await cursor.fetchall() if cursor.description else []
