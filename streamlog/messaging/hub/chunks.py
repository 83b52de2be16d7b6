"""Moves waiting MQTT deliveries between memory and disk. The module `spill` does the I/O (ADR 75).

A *copy* is the pending delivery of one message to one subscriber's mailbox. A *chunk* replaces
consecutive copies whose messages are on disk, in the topic `__mailboxes`.

Invariant: `__mailboxes` is trimmed only below `first_usable_offset`, and no chunk refers to a lower
offset.
Invariant: a copy read back from disk keeps its former number, so its mailbox stays in order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from itertools import dropwhile, islice, takewhile
from typing import Final, cast

from streamlog.messaging.hub.chunk_index import (
    ChunkEntry,
    decode_index,
    encode_index,
    message_from_record,
)
from streamlog.messaging.hub.mailboxes import CONNECTED_RESERVE_BYTES, HubMailboxes
from streamlog.messaging.hub.rows import (
    HubMessage,
    HubRows,
    HubSession,
    HubWork,
    Mailbox,
    MailboxChunk,
    MailboxCopy,
    SharedSubscription,
)
from streamlog.v1.record_pb2 import Record

CHUNK_COPIES_MAX: Final = 1_000
CHUNK_BYTES_MAX: Final = 1 << 20
STEP_COPIES: Final = 5_000
STEP_BYTES: Final = 4 << 20
"""About how many bytes of MQTT messages are written to disk, read back or rewritten at a time.

STEP_COPIES limits the number of their deliveries in the same way.
"""
LOW_MEMORY_READ_DELIVERIES_MAX: Final = 8
"""The most waiting deliveries that are read back from disk at a time for one MQTT subscriber.

This limit applies only while the mailboxes use more than half of their memory.
"""
RECORD_OVERHEAD_BYTES: Final = 32
"""The approximate disk space that a record takes in addition to its message."""

Records = Mapping[int, Record]
"""Records of `__mailboxes` by their offsets."""


class ChunkPacker:
    """Frees the memory of waiting MQTT deliveries once their messages are on disk, and restores them.

    Consecutive deliveries of one subscriber are replaced by a *chunk*, which holds only their offsets
    in `__mailboxes`. This class does no I/O, and its work runs through `Hub.run_in_round`.
    """

    def __init__(self, rows: HubRows, mailboxes: HubMailboxes) -> None:
        self._rows = rows
        self._mailboxes = mailboxes
        self._memory = mailboxes.memory
        self.first_usable_offset = 0
        """The offset of `__mailboxes` below which records may be trimmed, and so must not be used."""

    @property
    def _is_memory_scarce(self) -> bool:
        return 2 * self._memory.used > self._memory.limit

    # From memory to the disk.

    def take_unwritten_messages(
        self, remaining_mailboxes: deque[Mailbox]
    ) -> HubWork[tuple[list[Mailbox], list[HubMessage]]]:
        """Take the next mailboxes off `remaining_mailboxes`, and find their messages that are not on disk yet.

        Return the mailboxes and those messages. The caller writes the messages, and then calls `pack`.
        """
        taken_mailboxes = list[Mailbox]()
        messages = dict[HubMessage, None]()
        delivery_count = 0
        size_bytes = 0
        while remaining_mailboxes:
            taken_mailboxes.append(remaining_mailboxes.popleft())
            for run in self._packable_runs(taken_mailboxes[-1]):
                for delivery in run:
                    if (
                        message := delivery.message
                    ).offset < self.first_usable_offset and message not in messages:
                        messages[message], size_bytes = None, size_bytes + len(message.record)
                    if (
                        delivery_count := delivery_count + 1
                    ) >= STEP_COPIES or size_bytes >= STEP_BYTES:
                        remaining_mailboxes.append(taken_mailboxes[-1])
                        return taken_mailboxes, list(messages)
            yield
        return taken_mailboxes, list(messages)

    def pack(self, mailboxes: Sequence[Mailbox]) -> HubWork[None]:
        """Replace waiting deliveries whose messages are on disk by chunks, which hold their offsets."""
        for mailbox in mailboxes:
            for run in self._packable_runs(mailbox):
                written_copies = list(
                    takewhile(lambda copy: copy.message.offset >= self.first_usable_offset, run)
                )
                is_run_at_backlog_end = next(reversed(mailbox.waiting.values())) is run[-1]
                # Copies between two chunks would not be found again.
                for chunk_copies in (
                    _split_into_chunks(written_copies)
                    if is_run_at_backlog_end or len(written_copies) == len(run)
                    else ()
                ):
                    yield from self._pack_into_chunk(mailbox, chunk_copies)
            yield

    def _packable_runs(self, mailbox: Mailbox) -> list[list[MailboxCopy]]:
        """Return the runs of a mailbox's unsent deliveries that may be moved from memory to disk.

        There are at most two: the deliveries before the mailbox's first on-disk chunk, and those after
        its last.
        """
        waiting_rows = mailbox.waiting.values()
        is_online_with_spare_memory = not (
            self._is_memory_scarce or (isinstance(mailbox, HubSession) and not mailbox.member)
        )
        if is_online_with_spare_memory and mailbox.size_bytes < 2 * CHUNK_BYTES_MAX:
            return []
        trailing_run = cast(
            list[MailboxCopy], list(takewhile(_is_unsent, reversed(waiting_rows)))[::-1]
        )
        unsent_rows = dropwhile(
            lambda row: isinstance(row, MailboxCopy) and row.packet_id, waiting_rows
        )
        leading_run = (
            []
            if is_online_with_spare_memory
            else takewhile(lambda row: _is_unsent(row) and row not in trailing_run[:1], unsent_rows)
        )
        return [run for run in (cast(list[MailboxCopy], list(leading_run)), trailing_run) if run]

    def _pack_into_chunk(self, mailbox: Mailbox, deliveries: list[MailboxCopy]) -> HubWork[None]:
        entries = list[ChunkEntry]()
        size_bytes = 0
        disk_bytes = 0
        expiry_times_ms = [delivery.message.expires_at_ms for delivery in deliveries]
        earlier_chunks = self._small_chunks_before(deliveries)
        for delivery in deliveries:
            message = delivery.message
            options = (delivery.qos, delivery.retain, delivery.identifiers)
            entries.append(ChunkEntry(delivery.number, message.number, message.offset, options))
            size_bytes += len(message.record)
            disk_bytes += (
                0 if message.is_counted_on_disk else len(message.record) + RECORD_OVERHEAD_BYTES
            )
            message.is_counted_on_disk = True
        for chunk in earlier_chunks:
            entries[:0] = decode_index(chunk.index)
            size_bytes = size_bytes + chunk.size_bytes
            disk_bytes = disk_bytes + chunk.disk_bytes
            expiry_times_ms.append(chunk.expires_at_ms)
        for row in list[MailboxCopy | MailboxChunk]([*earlier_chunks, *deliveries]):
            self._mailboxes.delete(row, keeps_place=row.number == entries[0].copy)
            yield
        expires_at_ms = max(expiry_times_ms) if all(expiry_times_ms) else 0
        self._add_chunk(mailbox, entries, size_bytes, disk_bytes, expires_at_ms)

    def _small_chunks_before(self, deliveries: list[MailboxCopy]) -> list[MailboxChunk]:
        """Return the small on-disk chunks that directly precede these deliveries, newest first.

        The caller merges them with the deliveries into one chunk. Each merge at least doubles a chunk,
        so that a delivery is seldom encoded again.
        """
        rows = reversed(deliveries[0].mailbox.waiting.values())
        small_chunks = list[MailboxChunk]()
        delivery_count = len(deliveries)
        size_bytes = sum([len(copy.message.record) for copy in deliveries])
        for row in islice(rows, delivery_count - 1, None) if next(rows) is deliveries[-1] else ():
            if (
                not isinstance(row, MailboxChunk)
                or row.count > delivery_count
                or row in self._mailboxes.chunks_to_read
            ):
                break
            delivery_count = delivery_count + row.count
            size_bytes = size_bytes + row.size_bytes
            if delivery_count > CHUNK_COPIES_MAX or size_bytes > CHUNK_BYTES_MAX:
                break
            small_chunks.append(row)
        return small_chunks

    def _add_chunk(
        self,
        mailbox: Mailbox,
        entries: list[ChunkEntry],
        size_bytes: int,
        disk_bytes: int,
        expires_at_ms: int,
    ) -> None:
        first_offset = min([entry.offset for entry in entries])
        encoded_index = encode_index(entries)
        chunk_fields = len(entries), size_bytes, disk_bytes, first_offset, expires_at_ms
        self._rows.save_with_number(
            chunk := MailboxChunk(mailbox, encoded_index, *chunk_fields, number=entries[0].copy)
        )
        self._mailboxes.register_row(chunk)

    # From the disk to memory.

    def next_chunks_to_read(self) -> dict[MailboxChunk, list[ChunkEntry]]:
        """Return the next on-disk chunks whose deliveries subscribers are ready for.

        Each chunk comes with the entries to read, which are only its first few if memory is scarce.
        """
        entries_by_chunk = dict[MailboxChunk, list[ChunkEntry]]()
        entry_count = 0
        size_bytes = 0
        requested_chunks = self._mailboxes.chunks_to_read
        memory = self._memory
        for chunk in list(islice(requested_chunks, STEP_COPIES // LOW_MEMORY_READ_DELIVERIES_MAX)):
            if memory.used > memory.limit + CONNECTED_RESERVE_BYTES:
                break
            if (
                self._is_memory_scarce
                and isinstance(chunk.mailbox, HubSession)
                and chunk.mailbox.in_flight
            ):
                del requested_chunks[chunk]  # The session's next acknowledgement requests it again.
                continue
            entries_by_chunk[chunk] = decode_index(chunk.index)[
                : LOW_MEMORY_READ_DELIVERIES_MAX if self._is_memory_scarce else None
            ]
            entry_count += len(entries_by_chunk[chunk])
            size_bytes += chunk.size_bytes * len(entries_by_chunk[chunk]) // chunk.count
            if entry_count >= STEP_COPIES or size_bytes >= STEP_BYTES:
                break
        return entries_by_chunk

    def unpack(
        self, chunks: Mapping[MailboxChunk, list[ChunkEntry]], records: Records
    ) -> HubWork[None]:
        """Turn chunk entries whose records were read from disk back into deliveries, and send them."""
        for chunk, entries in chunks.items():
            if self._rows.by_number.get(chunk.number) is chunk:
                yield from self._unpack_chunk(chunk, entries, records)
            if isinstance(chunk.mailbox, SharedSubscription):
                chunk.mailbox.all_busy_at_ms = 0
            if chunk.mailbox.number in self._rows.by_number:
                yield from self._mailboxes.send_waiting(chunk.mailbox)

    def _unpack_chunk(
        self, chunk: MailboxChunk, entries: list[ChunkEntry], records: Records
    ) -> HubWork[None]:
        mailbox = chunk.mailbox
        size_bytes = chunk.size_bytes
        lost_count = 0
        ordered_row_numbers = list(takewhile(chunk.number.__ne__, mailbox.waiting))
        self._mailboxes.delete(chunk)
        for entry in entries:
            if (message := self._message_of_entry(entry, records)) is None:
                lost_count += 1
                continue
            self._rows.save_with_number(
                copy := MailboxCopy(mailbox, message, *entry.options, number=entry.copy)
            )
            self._mailboxes.register_row(copy)
            ordered_row_numbers.append(copy.number)
            size_bytes -= len(message.record)
            yield
        if len(entries) < chunk.count:
            remaining_entries = decode_index(chunk.index)[len(entries) :]
            disk_bytes = chunk.disk_bytes * len(remaining_entries) // chunk.count
            self._add_chunk(mailbox, remaining_entries, size_bytes, disk_bytes, chunk.expires_at_ms)
            ordered_row_numbers.append(remaining_entries[0].copy)
        for row_number in reversed(ordered_row_numbers):
            mailbox.waiting.move_to_end(row_number, last=False)
        if lost_count:
            self._mailboxes.count_dropped(mailbox, lost_count)

    def _message_of_entry(self, entry: ChunkEntry, records: Records) -> HubMessage | None:
        if isinstance(existing_row := self._rows.by_number.get(entry.message), HubMessage):
            return existing_row
        if (message_row := message_from_record(records.get(entry.offset), entry)) is None:
            return None
        return HubMessage(
            message_row.record, message_row.expires_at_ms, offset=entry.offset, number=entry.message
        )

    # Freeing the disk.

    def oldest_chunks(self, offset_limit: int) -> list[MailboxChunk]:
        """Return a batch of the chunks that refer to offsets of `__mailboxes` lower than `offset_limit`.

        These chunks keep the topic from being trimmed up to that offset.
        """
        chunks = list[MailboxChunk]()
        copy_count = 0
        size_bytes = 0
        for _, row_number in self._mailboxes.chunks.irange(maximum=(offset_limit, 0)):
            chunks.append(chunk := cast(MailboxChunk, self._rows.by_number[row_number]))
            copy_count = copy_count + chunk.count
            size_bytes = size_bytes + chunk.size_bytes
            if copy_count >= STEP_COPIES or size_bytes >= STEP_BYTES:
                break
        return chunks

    def update_chunk_offsets(
        self, chunk: MailboxChunk, entries: list[ChunkEntry], disk_bytes: int
    ) -> HubWork[None]:
        """Update a chunk's offsets after its messages were rewritten at the end of `__mailboxes`.

        Do nothing if the chunk has been replaced or deleted meanwhile.
        """
        if self._rows.by_number.get(chunk.number) is chunk:
            was_read_requested = chunk in self._mailboxes.chunks_to_read
            self._mailboxes.delete(chunk, keeps_place=True)
            self._add_chunk(
                chunk.mailbox, entries, chunk.size_bytes, disk_bytes, chunk.expires_at_ms
            )
            if was_read_requested:
                self._mailboxes.chunks_to_read[
                    cast(MailboxChunk, self._rows.by_number[chunk.number])
                ] = None
        yield

    def first_needed_offset(self, end_offset: int) -> int:
        """Return the lowest offset of `__mailboxes` that a waiting delivery needs, but at most `end_offset`."""
        return min([end_offset, *(int(offset) for offset, _ in self._mailboxes.chunks[:1])])

    def release_unneeded_records(self, end_offset: int) -> HubWork[int]:
        """Return the offset up to which `__mailboxes` may be trimmed, which is at most `end_offset`.

        That offset becomes `first_usable_offset`, so no new chunk will refer to a record below it.
        """
        self.first_usable_offset = max(
            self.first_usable_offset, self.first_needed_offset(end_offset)
        )
        yield
        return self.first_usable_offset


def _is_unsent(row: MailboxCopy | MailboxChunk) -> bool:
    return isinstance(row, MailboxCopy) and not row.packet_id


def _split_into_chunks(deliveries: list[MailboxCopy]) -> Iterator[list[MailboxCopy]]:
    """Split deliveries into lists that each fit the count and size limits of one on-disk chunk."""
    chunk_deliveries = list[MailboxCopy]()
    size_bytes = 0
    for delivery in deliveries:
        if len(chunk_deliveries) == CHUNK_COPIES_MAX or size_bytes >= CHUNK_BYTES_MAX:
            yield chunk_deliveries
            chunk_deliveries = []
            size_bytes = 0
        chunk_deliveries.append(delivery)
        size_bytes += len(delivery.message.record)
    if chunk_deliveries:
        yield chunk_deliveries
