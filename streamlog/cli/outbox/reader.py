"""Marks rows with a batch, sends it, and deletes them.

Invariants: a row is sent only in the batch that its committed mark names. No new batch is made for a
topic that has marked rows from an earlier round.
"""

from __future__ import annotations

import asyncio
import json
import math
import time
from collections import Counter, defaultdict
from dataclasses import replace
from typing import Any, Final

import psycopg

from streamlog.cli.failure import CommandFailed
from streamlog.cli.imports.concurrency import for_each
from streamlog.cli.outbox.batches import Batch, Batches, as_bytes, encoded
from streamlog.cli.outbox.table import ROW_BYTES_MAX, Row, Table
from streamlog.cli.output import echo
from streamlog.cli.remote import policy
from streamlog.cli.target import Target
from streamlog.client import Client, ClientError, TopicUnknown
from streamlog.client.connections.cluster_metadata import TopicView
from streamlog.client.produce.topic_writer import default_partitioner
from streamlog.model.batch import PREFIX_BYTES

POLL_S: Final = 0.1
RETRY_S: Final = 2.0
HELD_MAX: Final = 10_000


def _note(text: str) -> None:
    echo(f"note: {text}", err=True)


async def read_outbox(options: dict[str, Any], name: str, target: Target) -> None:
    """Until it is cancelled. Raises CommandFailed, ClientError."""
    calls = replace(policy(), unknown_topic_wait_ms=0)
    async with Client(**target.connection(), policy=calls) as client:
        batches, session = Batches(client), None
        await batches.init_producer()
        while True:
            try:
                session = await psycopg.AsyncConnection.connect(autocommit=True, **options)
                async with session:
                    await Reader(Table(session, name), batches).run()
            except psycopg.Error as error:
                why = "PostgreSQL: " + " ".join((error.diag.message_primary or str(error)).split())
                if isinstance(error, psycopg.ProgrammingError):
                    why += f"; the reader selects, updates and deletes in {name} (see --print-sql)"
                if session is None or not isinstance(error, psycopg.OperationalError):
                    raise CommandFailed(why) from None
                _note(f"{why}; connecting again")
            await asyncio.sleep(RETRY_S)


class Reader:
    """Of one session."""

    def __init__(self, table: Table, batches: Batches) -> None:
        self._table, self._batches = table, batches
        self._held: dict[str | int, str] = {}
        """Topics and ids of rows that wait for the next retry, and why."""
        self._held_before: dict[str | int, str] = {}
        self._moved = False

    async def run(self) -> None:
        """Raises psycopg.Error, CommandFailed."""
        if not await self._table.try_lock():
            _note(f"standing by: another reader has {self._table.name}")
            while not await self._table.try_lock():
                await asyncio.sleep(RETRY_S)
        _note(f"reading {self._table.name}")
        await for_each((self._heartbeats, self._rounds), lambda work: work())

    async def _heartbeats(self) -> None:
        while True:
            await asyncio.sleep(RETRY_S)
            await self._table.heartbeat()

    async def _rounds(self) -> None:
        retry_at_s = math.inf
        while True:
            # The pause begins when the other rows have had a turn, however many are held.
            if await self._round():
                retry_at_s = min(retry_at_s, time.monotonic() + RETRY_S)
            if time.monotonic() >= retry_at_s:
                self._held_before, self._held, retry_at_s = self._held, {}, math.inf

    async def _round(self) -> bool:
        """Whether it moved a row, or found none."""
        topics = [each for each in self._held if isinstance(each, str)]
        ids = [each for each in self._held if isinstance(each, int)]
        by_topic = defaultdict(list)
        for row in await self._table.next_rows(topics, ids):
            by_topic[row.topic].append(row)
        self._moved = False
        await for_each(by_topic, lambda name: self._move_topic(name, by_topic[name]))
        if not by_topic:
            await asyncio.sleep(POLL_S)
        return self._moved or not by_topic

    async def _move_topic(self, name: str, rows: list[Row]) -> None:
        try:
            topic = await self._batches.topic(name)
            plan = await (self._new if rows[0].batch is None else self._marked)(topic, rows)
        except (ClientError, ValueError) as error:
            self._hold_topic(rows[0], error)
        else:
            await for_each(plan, lambda batch: self._move(batch, plan[batch]))

    async def _new(self, topic: TopicView, rows: list[Row]) -> dict[Batch, list[Row]]:
        """For each partition, the first rows that fit in a batch."""
        chosen: dict[int, list[Row]] = defaultdict(list)
        used: Counter[int] = Counter()
        room, held_keys = topic.batch_bytes_max - PREFIX_BYTES, set()
        for row in rows:
            key = as_bytes(row.key)
            to = (row.id if key is None else default_partitioner(key)) % topic.routing_partitions
            if used[to] > room or (key is not None and key in held_keys):
                continue
            try:
                size = row.size_bytes if row.size_bytes > ROW_BYTES_MAX else len(encoded(row, -1))
                if size > room:
                    raise ValueError(f"it has {size} bytes, and max.batch.bytes allows {room}")
            except ValueError as error:
                held_keys.add(key)
                self._hold(row.id, row, f"of its key: {error}; mend that, or delete the row")
                continue
            used[to] += size
            if used[to] <= room:
                chosen[to].append(row)
        return {await self._batches.new(topic, to): part for to, part in chosen.items()}

    async def _marked(self, topic: TopicView, rows: list[Row]) -> dict[Batch, list[Row]]:
        plan = defaultdict(list)
        for row in rows:
            try:
                plan[Batch(**json.loads(row.batch or ""))].append(row)
            except (TypeError, ValueError):
                raise ValueError(f"no reader set the column batch of row {row.id}") from None
        for batch in list(plan):
            if batch.cluster_id != self._batches.cluster_id:
                raise CommandFailed(
                    f"row {plan[batch][0].id} was sent to cluster {batch.cluster_id}; name that one"
                    " with --bootstrap, or set the column batch to NULL to send such rows here, too"
                )
            # Ids of topics rise: a lower one is from a node that lags.
            if batch.topic != topic.name or batch.topic_id < topic.topic_id:
                await self._table.mark(plan.pop(batch), None)
        return plan

    async def _move(self, batch: Batch, rows: list[Row]) -> None:
        try:
            end = await self._batches.end(batch)
            if rows[0].batch is None or not await self._batches.is_stored(batch):
                await self._table.mark(rows, json.dumps(batch._replace(start=end)._asdict()))
                await self._batches.send(batch, rows)
        except (ClientError, TimeoutError, ValueError) as error:
            self._hold_topic(rows[0], error)
        else:
            await self._table.delete(rows)
            self._moved = True

    def _hold_topic(self, row: Row, error: Exception) -> None:
        advice = "mend that, or update or delete the rows"
        if isinstance(error, TopicUnknown):
            advice = "create it ('streamlog topic create'), or update or delete the rows"
        elif isinstance(error, TimeoutError) or getattr(error, "retriable", False):
            advice = "trying again"
        self._hold(row.topic, row, f"of its topic: {str(error) or 'no answer in time'}; {advice}")

    def _hold(self, what: str | int, row: Row, why: str) -> None:
        if what not in self._held and self._held_before.get(what) != why:
            _note(f"row {row.id} for {row.topic[:249]!r} waits, with the later rows {why}")
        self._held.setdefault(what, why)
        if len(self._held) > HELD_MAX:
            raise CommandFailed(
                f"over {HELD_MAX:,} keys and topics wait; mend the rows named above"
            )
