"""Moves rows from a PostgreSQL outbox table to topics, and deletes them once they are stored.

The work is done in rounds of two database transactions. The first writes the identity of each
row's record batch to the row's `batch` column, and commits. The second locks the rows, sends them
and deletes them, so that nobody can update a row while it is being sent. Neither waits for a row
that another transaction has locked.

Invariants: a row is sent only in the batch that its committed `batch` column names. No new batch is
made for a topic that has rows whose `batch` column was set in an earlier round. A row is deleted
only when its current content is stored.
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
from streamlog.client.connections.cluster_metadata import CachedTopic
from streamlog.model.batch import PREFIX_BYTES
from streamlog.model.command_failure import CommandFailed
from streamlog.model.partitioning import default_partitioner
from streamlog.tools.concurrency import map_concurrently
from streamlog.tools.outbox.batches import (
    OutboxBatch,
    OutboxProducer,
    RecordContent,
    as_bytes,
    encode_row,
    record_content_of,
)
from streamlog.tools.outbox.table import ROW_BYTES_MAX, OutboxRow, OutboxTable, RowId, RowLocks
from streamlog.tools.reporting import NoteCallback

POLL_S: Final = 0.1
RETRY_S: Final = 2.0
POSTPONED_MAX: Final = 10_000
LOCKED_KEYS_MAX: Final = 100
"""The most rows of one batch that other transactions may have locked before its topic is postponed.

Up to this number, normally only those rows and the later rows with their keys are postponed.
"""
ROW_LOCKED_TEXT: Final = "another transaction has locked it; trying again"


@dataclass(slots=True, eq=False)
class _BatchTransfer:
    """A batch of outbox rows on its way to a partition, with what is known to be stored already."""

    batch: OutboxBatch
    rows: list[OutboxRow]
    """All rows whose `batch` column names this batch, or is about to."""
    to_send: list[OutboxRow]
    """The subset of `rows` that is sent in the batch.

    A row is left out if an update changed its key or size so that it no longer fits the batch.
    """
    is_new: bool
    end: int = 0
    """The partition's end offset, read just before the partition was searched for the batch."""
    stored: Counter[RecordContent] = field(default_factory=Counter)
    """The batch's records that are already in the log, counted by their content."""


class OutboxReader:
    """Moves rows from the outbox table to topics, for as long as one database session lasts."""

    def __init__(self, table: OutboxTable, batches: OutboxProducer, note: NoteCallback) -> None:
        self._table = table
        self._producer = batches
        self._notify_user = note
        self._postponed_reasons: dict[str | RowId, str] = {}
        """Why each topic or row is skipped until the next retry, by topic name or row id."""
        self._previous_postponed_reasons: dict[str | RowId, str] = {}
        self._has_moved_rows = False

    async def run(self) -> None:
        """Keep moving rows to their topics. The session must hold the table's advisory lock.

        Raises psycopg.Error, TableChanged and CommandFailed.
        """
        await map_concurrently((self._send_heartbeats, self._run_rounds), lambda work: work())

    async def _send_heartbeats(self) -> None:
        while True:
            await asyncio.sleep(RETRY_S)
            await self._table.heartbeat()

    async def _run_rounds(self) -> None:
        retry_at_s = math.inf
        while True:
            # The pause begins when the other rows have had a turn, however many are held.
            if await self._run_round():
                retry_at_s = min(retry_at_s, time.monotonic() + RETRY_S)
            if time.monotonic() >= retry_at_s:
                self._previous_postponed_reasons = self._postponed_reasons
                self._postponed_reasons = {}
                retry_at_s = math.inf

    async def _run_round(self) -> bool:
        """Read the next rows, send them in batches, and delete the stored ones from the table.

        Return True if some rows were moved, or if there were none to read.
        """
        postponed_topics = [topic for topic in self._postponed_reasons if isinstance(topic, str)]
        postponed_row_ids = [
            row_id for row_id in self._postponed_reasons if not isinstance(row_id, str)
        ]
        rows_by_topic = defaultdict(list)
        for row in await self._table.next_rows(postponed_topics, postponed_row_ids):
            rows_by_topic[row.topic].append(row)
        self._has_moved_rows = False
        if not rows_by_topic:
            await asyncio.sleep(POLL_S)
            return True
        transfers_by_topic = await map_concurrently(
            rows_by_topic, lambda name: self._plan_batches(name, rows_by_topic[name])
        )
        transfers = [
            transfer
            for topic_transfers in transfers_by_topic.values()
            for transfer in topic_transfers
        ]
        was_looked_up = await map_concurrently(transfers, self._look_up_batch_in_log)
        transfers = await self._record_batch_ids_in_rows(
            [transfer for transfer in transfers if was_looked_up[transfer]]
        )
        if transfers:
            await self._send_and_delete(transfers)
        return self._has_moved_rows

    async def _plan_batches(self, topic_name: str, rows: list[OutboxRow]) -> list[_BatchTransfer]:
        try:
            topic = await self._producer.topic(topic_name)
            if unfinished_rows := [row for row in rows if row.batch is not None]:
                return self._plan_retries(topic, unfinished_rows)
            return [
                _BatchTransfer(
                    await self._producer.new(topic, partition),
                    partition_rows,
                    partition_rows,
                    is_new=True,
                )
                for partition, partition_rows in self._rows_that_fit(topic, rows).items()
            ]
        except (ClientError, ValueError) as error:
            self._postpone_topic(rows[0], error)
            return []

    def _rows_that_fit(
        self, topic: CachedTopic, rows: list[OutboxRow], retried_batch: OutboxBatch | None = None
    ) -> dict[int, list[OutboxRow]]:
        """Assign rows to partitions, and return for each partition as many as fit into one batch.

        The rows of `retried_batch` are routed as they were then, even if partitions were added since.
        Its earlier attempt may still arrive, and only the same partition recognizes the duplicate.
        """
        partition_count = (
            retried_batch and retried_batch.routing_partitions
        ) or topic.routing_partitions
        rows_by_partition: dict[int, list[OutboxRow]] = defaultdict(list)
        bytes_by_partition: Counter[int] = Counter()
        capacity_bytes = topic.batch_bytes_max - PREFIX_BYTES
        postponed_keys = set()
        for row in rows:
            if (key := as_bytes(row.key)) is not None:
                partition = default_partitioner(key) % partition_count
            elif retried_batch is not None:
                partition = retried_batch.partition
            else:
                partition = int(row.id) % partition_count
            if bytes_by_partition[partition] > capacity_bytes or (
                key is not None and key in postponed_keys
            ):
                continue
            try:
                size_bytes = (
                    row.size_bytes if row.size_bytes > ROW_BYTES_MAX else len(encode_row(row, -1))
                )
                if size_bytes > capacity_bytes:
                    raise ValueError(
                        f"it has {size_bytes} bytes, and max.batch.bytes allows {capacity_bytes}"
                    )
            except ValueError as error:
                postponed_keys.add(key)
                self._postpone_rows(
                    row.id, row, f"of its key: {error}; correct that, or delete the row"
                )
                continue
            bytes_by_partition[partition] += size_bytes
            if bytes_by_partition[partition] <= capacity_bytes:
                rows_by_partition[partition].append(row)
        return rows_by_partition

    def _plan_retries(self, topic: CachedTopic, rows: list[OutboxRow]) -> list[_BatchTransfer]:
        """Plan another attempt for rows whose `batch` column shows an earlier, unfinished attempt."""
        rows_by_batch = defaultdict(list)
        for row in rows:
            try:
                rows_by_batch[OutboxBatch(**json.loads(row.batch or ""))].append(row)
            except (TypeError, ValueError):
                raise ValueError(f"no reader set the column batch of row {row.id}") from None
        transfers = []
        for batch, batch_rows in rows_by_batch.items():
            if batch.cluster_id != self._producer.cluster_id:
                raise CommandFailed(
                    f"row {batch_rows[0].id} was sent to cluster {batch.cluster_id}; name that one"
                    " with --bootstrap, or set the column batch to NULL to send such rows here, too"
                )
            # Topic ids only rise, so a lower `topic.topic_id` comes from a node that lags.
            if batch.topic != topic.name or batch.topic_id < topic.topic_id:
                transfers.append(
                    _BatchTransfer(batch._replace(topic=""), batch_rows, [], is_new=False)
                )
            else:
                rows_to_send = self._rows_that_fit(topic, batch_rows, batch).get(
                    batch.partition, []
                )
                transfers.append(_BatchTransfer(batch, batch_rows, rows_to_send, is_new=False))
        return transfers

    async def _look_up_batch_in_log(self, transfer: _BatchTransfer) -> bool:
        """Record the partition's end offset in `transfer`, and any records of its batch already stored.

        Return False if the cluster did not answer.
        """
        if not transfer.batch.topic:  # Its topic was recreated, or its rows now name another.
            return True
        try:
            transfer.end = await self._producer.find_offset(transfer.batch, "latest")
            if transfer.is_new:
                return True
            transfer.stored = await self._producer.stored(transfer.batch)
            start_offset = await self._producer.find_offset(transfer.batch, "earliest")
            if not transfer.stored and start_offset > transfer.batch.start:
                self._notify_user(
                    f"row {transfer.rows[0].id} and the others of its batch may arrive twice, because"
                    " the partition has deleted the offsets where an interrupted attempt may have"
                    " stored them"
                )
        except (ClientError, TimeoutError, ValueError) as error:
            self._postpone_topic(transfer.rows[0], error)
            return False
        return True

    async def _record_batch_ids_in_rows(
        self, transfers: list[_BatchTransfer]
    ) -> list[_BatchTransfer]:
        """Write each batch's identity to the `batch` column of its rows, and commit before sending.

        Return the transfers whose rows could all be locked.
        """
        if not transfers:
            return []
        ready_transfers = []
        async with self._table.lock_rows(
            [row for transfer in transfers for row in transfer.rows]
        ) as row_locks:
            for transfer in transfers:
                if transfer.is_new:
                    transfer.rows = transfer.to_send = self._available_rows(
                        transfer.rows, row_locks
                    )
                if not transfer.rows or not self._has_locked_all_rows(transfer, row_locks):
                    continue
                if transfer.to_send and not transfer.stored:
                    transfer.batch = transfer.batch._replace(start=transfer.end)
                    batch_json = json.dumps(transfer.batch._asdict())
                    await self._table.mark(transfer.rows, batch_json)
                    transfer.rows = [row._replace(batch=batch_json) for row in transfer.rows]
                ready_transfers.append(transfer)
        return ready_transfers

    def _available_rows(self, rows: list[OutboxRow], row_locks: RowLocks) -> list[OutboxRow]:
        """Return the rows that can be sent now, because this transaction has locked them unchanged.

        Once a row is left out, so are the later rows with the same key, which keeps their order.
        """
        busy_rows = [row for row in rows if row.id in row_locks.busy]
        if len(busy_rows) > LOCKED_KEYS_MAX or (
            busy_rows and len(self._postponed_reasons) > POSTPONED_MAX // 2
        ):
            self._postpone_rows(
                busy_rows[0].topic, busy_rows[0], f"of its topic: {ROW_LOCKED_TEXT}"
            )
            return []
        available_rows = []
        waiting_keys = set()
        for row in rows:
            if row.key is not None and row.key in waiting_keys:
                continue
            if row.id in row_locks.acquired:
                available_rows.append(row)
                continue
            waiting_keys.add(row.key)
            if row.id in row_locks.busy:
                self._postpone_rows(row.id, row, f"of its key: {ROW_LOCKED_TEXT}")
        return available_rows

    def _has_locked_all_rows(self, transfer: _BatchTransfer, row_locks: RowLocks) -> bool:
        """Return whether all rows of a batch are locked by this reader, and unchanged.

        If they are not, a later round reads them again.
        """
        for row in transfer.rows:
            if row.id in row_locks.busy:
                self._postpone_rows(row.topic, row, f"of its topic: {ROW_LOCKED_TEXT}")
                return False
        return all(row.id in row_locks.acquired for row in transfer.rows)

    async def _send_and_delete(self, transfers: list[_BatchTransfer]) -> None:
        async with self._table.lock_rows(
            [row for transfer in transfers for row in transfer.rows]
        ) as row_locks:
            transfers = [
                transfer for transfer in transfers if self._has_locked_all_rows(transfer, row_locks)
            ]
            for transfer, stored_rows in (await map_concurrently(transfers, self._send)).items():
                if stored_rows is None:
                    continue
                await self._table.delete(stored_rows)
                stored_ids = {row.id for row in stored_rows}
                if unstored_rows := [row for row in transfer.rows if row.id not in stored_ids]:
                    await self._table.mark(unstored_rows, None)
                    if transfer.stored:
                        self._notify_user(
                            f"row {unstored_rows[0].id} was updated after an interrupted attempt to send it;"
                            " its new content follows in another record"
                        )
                self._has_moved_rows = True

    async def _send(self, transfer: _BatchTransfer) -> list[OutboxRow] | None:
        """Send a batch unless it is already stored, and return the rows that may now be deleted.

        Those are the rows whose current content is in the log. Return None if the outcome is unknown.
        """
        try:
            if transfer.to_send and not transfer.stored:
                await self._producer.send(transfer.batch, transfer.to_send)
                if not transfer.is_new:  # An earlier attempt, with older content, may have won.
                    transfer.stored = await self._producer.stored(transfer.batch)
        except (ClientError, TimeoutError, ValueError) as error:
            self._postpone_topic(transfer.rows[0], error)
            return None
        if not transfer.stored:
            return transfer.to_send
        # By content and not by id, because a migration may have renumbered the rows.
        unmatched_counts = transfer.stored.copy()
        stored_rows = []
        for row in transfer.rows:
            if unmatched_counts[content := record_content_of(row)] > 0:
                unmatched_counts[content] -= 1
                stored_rows.append(row)
        return stored_rows

    def _postpone_topic(self, row: OutboxRow, error: Exception) -> None:
        advice = "correct that, or update or delete the rows"
        if isinstance(error, TopicUnknown):
            advice = "create it ('streamlog topic create'), or update or delete the rows"
        elif isinstance(error, TimeoutError) or getattr(error, "retriable", False):
            advice = "trying again"
        self._postpone_rows(
            row.topic, row, f"of its topic: {str(error) or 'no answer in time'}; {advice}"
        )

    def _postpone_rows(self, topic_or_row_id: str | RowId, row: OutboxRow, reason: str) -> None:
        """Skip a topic's rows, or one row and the later rows with its key, until the next retry.

        The user is told the reason once. Raises CommandFailed if too many topics and rows are waiting.
        """
        if (
            topic_or_row_id not in self._postponed_reasons
            and self._previous_postponed_reasons.get(topic_or_row_id) != reason
        ):
            self._notify_user(
                f"row {row.id} for {row.topic[:249]!r} waits, with the later rows {reason}"
            )
        self._postponed_reasons.setdefault(topic_or_row_id, reason)
        if len(self._postponed_reasons) > POSTPONED_MAX:
            raise CommandFailed(
                f"over {POSTPONED_MAX:,} keys and topics wait; correct the rows named above"
            )
