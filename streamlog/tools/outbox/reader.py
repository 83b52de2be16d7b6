"""Moves rows from the outbox table to topics: marks them with a batch, sends it, and deletes them.

A round has two transactions. The first commits the marks. The second locks the rows, sends them and
deletes them, so that nobody can update a row while it is being sent. Neither waits for a row that
another transaction has locked.

Invariants: a row is sent only in the batch that its committed mark names. No new batch is made for a
topic that has marked rows from an earlier round. A row is deleted only when its current content is
stored.
"""

from __future__ import annotations

import asyncio
import json
import math
import time
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Final

from streamlog.client import ClientError, TopicUnknown
from streamlog.client.connections.cluster_metadata import TopicView
from streamlog.model.batch import PREFIX_BYTES
from streamlog.model.command_failure import CommandFailed
from streamlog.model.partitioning import default_partitioner
from streamlog.tools.concurrency import for_each
from streamlog.tools.outbox.batches import Batch, Batches, Content, as_bytes, content_of, encoded
from streamlog.tools.outbox.table import ROW_BYTES_MAX, Locked, Row, RowId, Table
from streamlog.tools.reporting import Note

POLL_S: Final = 0.1
RETRY_S: Final = 2.0
HELD_MAX: Final = 10_000
LOCKED_KEYS_MAX: Final = 100
"""When more rows of a batch are locked, its whole topic waits instead of each key."""
LOCKED: Final = "another transaction has locked it; trying again"


@dataclass(slots=True, eq=False)
class _Move:
    """The state of one batch of rows during a round."""

    batch: Batch
    rows: list[Row]
    """All rows that are marked with the batch, or are about to be."""
    to_send: list[Row]
    """The rows that still fit the batch. An update may have changed the key or size of others."""
    is_new: bool
    end: int = 0
    """The end of the partition before this round looked for the batch."""
    stored: Counter[Content] = field(default_factory=Counter)
    """The batch's records that are already in the log, counted by their content."""


class Reader:
    """Moves rows from the outbox table to topics, for as long as one database session lasts."""

    def __init__(self, table: Table, batches: Batches, note: Note) -> None:
        self._table, self._batches, self._note = table, batches, note
        self._held: dict[str | RowId, str] = {}
        """Topics and ids of rows that wait for the next retry, and why."""
        self._held_before: dict[str | RowId, str] = {}
        self._moved = False

    async def run(self) -> None:
        """Read a table whose lock is held. Raises psycopg.Error, TableChanged, CommandFailed."""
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
        """Run one round. Return True if it moved a row or found none."""
        topics = [each for each in self._held if isinstance(each, str)]
        ids = [each for each in self._held if not isinstance(each, str)]
        by_topic = defaultdict(list)
        for row in await self._table.next_rows(topics, ids):
            by_topic[row.topic].append(row)
        self._moved = False
        if not by_topic:
            await asyncio.sleep(POLL_S)
            return True
        planned = await for_each(by_topic, lambda name: self._plan(name, by_topic[name]))
        moves = [move for each in planned.values() for move in each]
        found = await for_each(moves, self._look_up)
        moves = await self._mark([each for each in moves if found[each]])
        if moves:
            await self._deliver(moves)
        return self._moved

    async def _plan(self, name: str, rows: list[Row]) -> list[_Move]:
        try:
            topic = await self._batches.topic(name)
            if marked := [row for row in rows if row.batch is not None]:
                return self._marked(topic, marked)
            return [
                _Move(await self._batches.new(topic, to), part, part, is_new=True)
                for to, part in self._fitting(topic, rows).items()
            ]
        except (ClientError, ValueError) as error:
            self._hold_topic(rows[0], error)
            return []

    def _fitting(
        self, topic: TopicView, rows: list[Row], keyless_to: int | None = None
    ) -> dict[int, list[Row]]:
        """Return for each partition the first rows that fit in a batch."""
        chosen: dict[int, list[Row]] = defaultdict(list)
        used: Counter[int] = Counter()
        room, held_keys = topic.batch_bytes_max - PREFIX_BYTES, set()
        for row in rows:
            if (key := as_bytes(row.key)) is not None:
                to = default_partitioner(key) % topic.routing_partitions
            else:
                to = int(row.id) % topic.routing_partitions if keyless_to is None else keyless_to
            if used[to] > room or (key is not None and key in held_keys):
                continue
            try:
                size = row.size_bytes if row.size_bytes > ROW_BYTES_MAX else len(encoded(row, -1))
                if size > room:
                    raise ValueError(f"it has {size} bytes, and max.batch.bytes allows {room}")
            except ValueError as error:
                held_keys.add(key)
                self._hold(row.id, row, f"of its key: {error}; correct that, or delete the row")
                continue
            used[to] += size
            if used[to] <= room:
                chosen[to].append(row)
        return chosen

    def _marked(self, topic: TopicView, rows: list[Row]) -> list[_Move]:
        """Plan another attempt for the batches that an earlier round or reader left."""
        plan = defaultdict(list)
        for row in rows:
            try:
                plan[Batch(**json.loads(row.batch or ""))].append(row)
            except (TypeError, ValueError):
                raise ValueError(f"no reader set the column batch of row {row.id}") from None
        moves = []
        for batch, part in plan.items():
            if batch.cluster_id != self._batches.cluster_id:
                raise CommandFailed(
                    f"row {part[0].id} was sent to cluster {batch.cluster_id}; name that one"
                    " with --bootstrap, or set the column batch to NULL to send such rows here, too"
                )
            # Topic ids only rise, so a lower `topic.topic_id` comes from a node that lags.
            if batch.topic != topic.name or batch.topic_id < topic.topic_id:
                moves.append(_Move(batch._replace(topic=""), part, [], is_new=False))
            else:
                fitting = self._fitting(topic, part, batch.partition).get(batch.partition, [])
                moves.append(_Move(batch, part, fitting, is_new=False))
        return moves

    async def _look_up(self, move: _Move) -> bool:
        """Look for the batch's records in the log. Return False if the cluster did not answer."""
        if not move.batch.topic:  # Its topic was recreated, or its rows now name another.
            return True
        try:
            move.end = await self._batches.end(move.batch)
            if not move.is_new:
                move.stored = await self._batches.stored(move.batch)
        except (ClientError, TimeoutError, ValueError) as error:
            self._hold_topic(move.rows[0], error)
            return False
        return True

    async def _mark(self, moves: list[_Move]) -> list[_Move]:
        """Commit the marks of the batches that are to be sent. Return the moves that can continue."""
        if not moves:
            return []
        ready = []
        async with self._table.lock([row for each in moves for row in each.rows]) as locked:
            for move in moves:
                if move.is_new:
                    move.rows = move.to_send = self._available(move.rows, locked)
                if not move.rows or not self._holds_all(move, locked):
                    continue
                if move.to_send and not move.stored:
                    move.batch = move.batch._replace(start=move.end)
                    mark = json.dumps(move.batch._asdict())
                    await self._table.mark(move.rows, mark)
                    move.rows = [row._replace(batch=mark) for row in move.rows]
                ready.append(move)
        return ready

    def _available(self, rows: list[Row], locked: Locked) -> list[Row]:
        """Leave out the rows that are locked or were changed, with the later rows of their keys."""
        busy = [row for row in rows if row.id in locked.busy]
        if len(busy) > LOCKED_KEYS_MAX or (busy and len(self._held) > HELD_MAX // 2):
            self._hold(busy[0].topic, busy[0], f"of its topic: {LOCKED}")
            return []
        available, waiting_keys = [], set()
        for row in rows:
            if row.key is not None and row.key in waiting_keys:
                continue
            if row.id in locked.ours:
                available.append(row)
                continue
            waiting_keys.add(row.key)
            if row.id in locked.busy:
                self._hold(row.id, row, f"of its key: {LOCKED}")
        return available

    def _holds_all(self, move: _Move, locked: Locked) -> bool:
        """Return whether all rows of a batch are locked by this reader, and unchanged.

        If they are not, a later round reads them again.
        """
        for row in move.rows:
            if row.id in locked.busy:
                self._hold(row.topic, row, f"of its topic: {LOCKED}")
                return False
        return all(row.id in locked.ours for row in move.rows)

    async def _deliver(self, moves: list[_Move]) -> None:
        async with self._table.lock([row for each in moves for row in each.rows]) as locked:
            moves = [each for each in moves if self._holds_all(each, locked)]
            for move, done in (await for_each(moves, self._send)).items():
                if done is None:
                    continue
                await self._table.delete(done)
                done_ids = {row.id for row in done}
                if rest := [row for row in move.rows if row.id not in done_ids]:
                    await self._table.mark(rest, None)
                    if move.stored:
                        self._note(
                            f"row {rest[0].id} was updated after an interrupted attempt to send it;"
                            " its new content follows in another record"
                        )
                self._moved = True

    async def _send(self, move: _Move) -> list[Row] | None:
        """Return the rows whose current content is stored, or None if that is not known."""
        try:
            if move.to_send and not move.stored:
                await self._batches.send(move.batch, move.to_send)
                if not move.is_new:  # An earlier attempt, with older content, may have won.
                    move.stored = await self._batches.stored(move.batch)
        except (ClientError, TimeoutError, ValueError) as error:
            self._hold_topic(move.rows[0], error)
            return None
        if not move.stored:
            return move.to_send
        # By content and not by id, because a migration may have numbered the rows anew.
        left, done = move.stored.copy(), []
        for row in move.rows:
            if left[content := content_of(row)] > 0:
                left[content] -= 1
                done.append(row)
        return done

    def _hold_topic(self, row: Row, error: Exception) -> None:
        advice = "correct that, or update or delete the rows"
        if isinstance(error, TopicUnknown):
            advice = "create it ('streamlog topic create'), or update or delete the rows"
        elif isinstance(error, TimeoutError) or getattr(error, "retriable", False):
            advice = "trying again"
        self._hold(row.topic, row, f"of its topic: {str(error) or 'no answer in time'}; {advice}")

    def _hold(self, what: str | RowId, row: Row, why: str) -> None:
        """Postpone a topic or a row until the next retry, and report the reason once."""
        if what not in self._held and self._held_before.get(what) != why:
            self._note(f"row {row.id} for {row.topic[:249]!r} waits, with the later rows {why}")
        self._held.setdefault(what, why)
        if len(self._held) > HELD_MAX:
            raise CommandFailed(
                f"over {HELD_MAX:,} keys and topics wait; correct the rows named above"
            )
