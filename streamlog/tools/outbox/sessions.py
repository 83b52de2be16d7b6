"""Keeps the outbox reader connected to PostgreSQL, and reconnects after errors."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Callable
from typing import Any, Final

import psycopg

from streamlog.client import Client
from streamlog.model.command_failure import CommandFailed
from streamlog.model.redaction import redact_urls
from streamlog.tools.outbox.batches import OutboxProducer
from streamlog.tools.outbox.reader import RETRY_S, OutboxReader
from streamlog.tools.outbox.table import OutboxTable, TableChanged
from streamlog.tools.reporting import NoteCallback

FIRST_CONNECT_TIMEOUT_S: Final = 30.0
"""How long the first connection is retried after an error that may or may not be temporary."""

# A failed connection has no SQLSTATE, so only its text tells the cause.
_WRONG_DSN_ERRORS: Final = re.compile(
    "authentication failed|no password|does not exist|pg_hba|permission denied|invalid|certificate"
)
_TEMPORARY_ERRORS: Final = re.compile(
    "the database system is|accepting connections|too many|connection slots|read-only"
)


async def read_outbox(
    connect_options: dict[str, Any],
    table_name: str,
    new_client: Callable[[], Client],
    notify_user: NoteCallback,
) -> None:
    """Move rows from the outbox table to their topics until the task is cancelled.

    Raises CommandFailed and ClientError.
    """
    async with new_client() as client:
        producer = OutboxProducer(client)
        await producer.init_producer()
        await _ReconnectLoop(
            connect_options, table_name, producer, lambda text: notify_user(redact_urls(text))
        ).run()


class _ReconnectLoop:
    """Runs the outbox reader in a PostgreSQL session, and reconnects whenever the session fails.

    Once the table has been usable, no database error ends the command.
    """

    def __init__(
        self, options: dict[str, Any], name: str, batches: OutboxProducer, note: NoteCallback
    ) -> None:
        self._options = options
        self._table_name = name
        self._producer = batches
        self._notify_user = note
        self._give_up_at_s = time.monotonic() + FIRST_CONNECT_TIMEOUT_S
        self._has_had_working_session = False
        self._last_problem = ""

    async def run(self) -> None:
        while True:
            try:
                session = await psycopg.AsyncConnection.connect(autocommit=True, **self._options)
                async with session:
                    await self._lock_and_read(OutboxTable(session, self._table_name))
            except TableChanged:
                self._notify_user(f"{self._table_name} was recreated or altered; starting over")
                continue
            except psycopg.Error as error:
                self._handle_error(error)
            await asyncio.sleep(RETRY_S)

    async def _lock_and_read(self, table: OutboxTable) -> None:
        is_reader = await table.try_become_reader()
        self._has_had_working_session = True
        self._last_problem = ""
        if not is_reader:
            self._notify_user(f"standing by: another reader has {table.name}")
            while not await table.try_become_reader():
                await asyncio.sleep(RETRY_S)
        self._notify_user(f"reading {table.name}")
        if not table.has_ordered_ids:
            self._notify_user(
                "the column id is a uuid, so rows are not sent in the order of their inserts"
            )
        await OutboxReader(table, self._producer, self._notify_user).run()

    def _handle_error(self, error: psycopg.Error) -> None:
        """Report a database error to the user, unless it repeats the previous one.

        Raises CommandFailed for a permanent error, such as a wrong password, if no session has worked
        yet.
        """
        error_message = "PostgreSQL: " + " ".join(
            (error.diag.message_primary or str(error)).split()
        )
        if isinstance(error, psycopg.ProgrammingError):
            error_message += (
                f"; the reader selects, updates and deletes in {self._table_name} (see --print-sql)"
            )
        if not (self._has_had_working_session or self._may_be_temporary(error)):
            raise CommandFailed(redact_urls(error_message)) from None
        if error_message != self._last_problem:
            self._notify_user(f"{error_message}; connecting again")
        self._last_problem = error_message

    def _may_be_temporary(self, error: psycopg.Error) -> bool:
        """Return whether a database error during the first connection should be retried."""
        if not isinstance(error, psycopg.OperationalError | psycopg.InternalError):
            return False
        if error.sqlstate is not None or _TEMPORARY_ERRORS.search(str(error)):
            return True
        return not _WRONG_DSN_ERRORS.search(str(error)) and time.monotonic() < self._give_up_at_s
