"""Moves waiting MQTT deliveries between memory and chunks. `spill` does the I/O (ADR 75).

A *copy* is one message in one mailbox. A *chunk* stands for consecutive copies whose messages are on
disk.

Invariant: `__mailboxes` is trimmed only below `start`, and no chunk refers to a lower offset.
Invariant: a copy that leaves a chunk has its former number, so its mailbox keeps its order.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from itertools import dropwhile, islice, takewhile
from typing import Final, cast

from streamlog.messaging.hub.chunk_index import Entry, decode_index, encode_index, message_in
from streamlog.messaging.hub.mailboxes import CURRENT_BYTES_MAX, Mailboxes
from streamlog.messaging.hub.rows import Chunk, Copy, Group, Mailbox, Message, Rows, Session, Work
from streamlog.v1.record_pb2 import Record

CHUNK_COPIES: Final = 1_000
CHUNK_BYTES: Final = 1 << 20
STEP_COPIES: Final = 5_000
STEP_BYTES: Final = 4 << 20
"""The approximate size that one step writes, reads or moves. STEP_COPIES limits its count."""
SCARCE_COPIES: Final = 8
"""While memory is scarce, a subscriber gets only this many copies from the disk at a time."""
RECORD_BYTES: Final = 32
"""The approximate disk space that a record takes in addition to its message."""

Records = Mapping[int, Record]
"""Records of `__mailboxes` by their offsets."""


class Chunks:
    """Packs the mailboxes' waiting copies into chunks, and unpacks them. It runs in the hub's rounds."""

    def __init__(self, rows: Rows, mailboxes: Mailboxes) -> None:
        self._rows, self._mailboxes, self._memory = rows, mailboxes, mailboxes.memory
        self.start = 0
        """The offset of `__mailboxes` below which records may be trimmed, and so must not be used."""

    @property
    def _is_scarce(self) -> bool:
        return 2 * self._memory.used > self._memory.limit

    # From memory to the disk.

    def unwritten(self, remaining: deque[Mailbox]) -> Work[tuple[list[Mailbox], list[Message]]]:
        """Take the next mailboxes, and return them with the messages to write before `pack`."""
        taken, messages, count, size_bytes = list[Mailbox](), dict[Message, None](), 0, 0
        while remaining:
            taken.append(remaining.popleft())
            for run in self._runs(taken[-1]):
                for copy in run:
                    if (message := copy.message).offset < self.start and message not in messages:
                        messages[message], size_bytes = None, size_bytes + len(message.record)
                    if (count := count + 1) >= STEP_COPIES or size_bytes >= STEP_BYTES:
                        remaining.append(taken[-1])
                        return taken, list(messages)
            yield
        return taken, list(messages)

    def pack(self, mailboxes: Sequence[Mailbox]) -> Work[None]:
        """Replace the waiting copies whose messages are already on disk by chunks."""
        for mailbox in mailboxes:
            for run in self._runs(mailbox):
                written = list(takewhile(lambda each: each.message.offset >= self.start, run))
                is_last = next(reversed(mailbox.waiting.values())) is run[-1]
                # Copies between two chunks would not be found again.
                for part in _parts(written) if is_last or len(written) == len(run) else ():
                    yield from self._pack(mailbox, part)
            yield

    def _runs(self, mailbox: Mailbox) -> list[list[Copy]]:
        """Return the unsent copies before a mailbox's first chunk, and those behind its last."""
        rows = mailbox.waiting.values()
        is_served = not (self._is_scarce or (isinstance(mailbox, Session) and not mailbox.member))
        if is_served and mailbox.size_bytes < 2 * CHUNK_BYTES:
            return []
        last = cast(list[Copy], list(takewhile(_is_unsent, reversed(rows)))[::-1])
        unsent = dropwhile(lambda each: isinstance(each, Copy) and each.packet_id, rows)
        first = (
            [] if is_served else takewhile(lambda e: _is_unsent(e) and e not in last[:1], unsent)
        )
        return [each for each in (cast(list[Copy], list(first)), last) if each]

    def _pack(self, mailbox: Mailbox, copies: list[Copy]) -> Work[None]:
        entries, size_bytes, disk_bytes = list[Entry](), 0, 0
        ends_ms = [each.message.expires_at_ms for each in copies]
        earlier = self._small_chunks_before(copies)
        for copy in copies:
            message, options = copy.message, (copy.qos, copy.retain, copy.identifiers)
            entries.append(Entry(copy.number, message.number, message.offset, options))
            size_bytes += len(message.record)
            disk_bytes += 0 if message.is_counted else len(message.record) + RECORD_BYTES
            message.is_counted = True
        for chunk in earlier:
            entries[:0] = decode_index(chunk.index)
            size_bytes, disk_bytes = size_bytes + chunk.size_bytes, disk_bytes + chunk.disk_bytes
            ends_ms.append(chunk.expires_at_ms)
        for row in list[Copy | Chunk]([*earlier, *copies]):
            self._mailboxes.delete(row, keeps_place=row.number == entries[0].copy)
            yield
        expires_at_ms = max(ends_ms) if all(ends_ms) else 0
        self._add(mailbox, entries, size_bytes, disk_bytes, expires_at_ms)

    def _small_chunks_before(self, copies: list[Copy]) -> list[Chunk]:
        """Return the chunks to merge with a mailbox's last copies, newest first.

        Each merge at least doubles a chunk, so that a copy is seldom encoded again.
        """
        rows, found = reversed(copies[0].mailbox.waiting.values()), list[Chunk]()
        count, size_bytes = len(copies), sum([len(each.message.record) for each in copies])
        for row in islice(rows, count - 1, None) if next(rows) is copies[-1] else ():
            if not isinstance(row, Chunk) or row.count > count or row in self._mailboxes.wanted:
                break
            count, size_bytes = count + row.count, size_bytes + row.size_bytes
            if count > CHUNK_COPIES or size_bytes > CHUNK_BYTES:
                break
            found.append(row)
        return found

    def _add(
        self,
        to: Mailbox,
        entries: list[Entry],
        size_bytes: int,
        disk_bytes: int,
        expires_at_ms: int,
    ) -> None:
        first_offset, index = min([each.offset for each in entries]), encode_index(entries)
        facts = len(entries), size_bytes, disk_bytes, first_offset, expires_at_ms
        self._rows.put_back(chunk := Chunk(to, index, *facts, number=entries[0].copy))
        self._mailboxes.index(chunk)

    # From the disk to memory.

    def next_wanted(self) -> dict[Chunk, list[Entry]]:
        """Return the next chunks to read from disk, each with as many first entries as memory allows."""
        found, count, size_bytes = dict[Chunk, list[Entry]](), 0, 0
        wanted, memory = self._mailboxes.wanted, self._memory
        for chunk in list(islice(wanted, STEP_COPIES // SCARCE_COPIES)):
            if memory.used > memory.limit + CURRENT_BYTES_MAX:
                break
            if self._is_scarce and isinstance(chunk.mailbox, Session) and chunk.mailbox.sent:
                del wanted[chunk]  # The session's next acknowledgement requests it again.
                continue
            found[chunk] = decode_index(chunk.index)[: SCARCE_COPIES if self._is_scarce else None]
            count += len(found[chunk])
            size_bytes += chunk.size_bytes * len(found[chunk]) // chunk.count
            if count >= STEP_COPIES or size_bytes >= STEP_BYTES:
                break
        return found

    def unpack(self, chunks: Mapping[Chunk, list[Entry]], records: Records) -> Work[None]:
        """Turn the given first entries of each chunk back into copies, and send them."""
        for chunk, entries in chunks.items():
            if self._rows.all.get(chunk.number) is chunk:
                yield from self._unpack(chunk, entries, records)
            if isinstance(chunk.mailbox, Group):
                chunk.mailbox.busy_at_ms = 0
            if chunk.mailbox.number in self._rows.all:
                yield from self._mailboxes.serve(chunk.mailbox)

    def _unpack(self, chunk: Chunk, entries: list[Entry], records: Records) -> Work[None]:
        mailbox, size_bytes, lost = chunk.mailbox, chunk.size_bytes, 0
        order = list(takewhile(chunk.number.__ne__, mailbox.waiting))
        self._mailboxes.delete(chunk)
        for entry in entries:
            if (message := self._message(entry, records)) is None:
                lost += 1
                continue
            self._rows.put_back(copy := Copy(mailbox, message, *entry.options, number=entry.copy))
            self._mailboxes.index(copy)
            order.append(copy.number)
            size_bytes -= len(message.record)
            yield
        if len(entries) < chunk.count:
            rest = decode_index(chunk.index)[len(entries) :]
            disk_bytes = chunk.disk_bytes * len(rest) // chunk.count
            self._add(mailbox, rest, size_bytes, disk_bytes, chunk.expires_at_ms)
            order.append(rest[0].copy)
        for number in reversed(order):
            mailbox.waiting.move_to_end(number, last=False)
        if lost:
            self._mailboxes.note_dropped(mailbox, lost)

    def _message(self, entry: Entry, records: Records) -> Message | None:
        if isinstance(known := self._rows.all.get(entry.message), Message):
            return known
        if (row := message_in(records.get(entry.offset), entry)) is None:
            return None
        return Message(row.record, row.expires_at_ms, offset=entry.offset, number=entry.message)

    # Freeing the disk.

    def oldest(self, below: int) -> list[Chunk]:
        """Return the next chunks that keep `__mailboxes` from being trimmed up to an offset."""
        found, count, size_bytes = list[Chunk](), 0, 0
        for _, number in self._mailboxes.chunks.irange(maximum=(below, 0)):
            found.append(chunk := cast(Chunk, self._rows.all[number]))
            count, size_bytes = count + chunk.count, size_bytes + chunk.size_bytes
            if count >= STEP_COPIES or size_bytes >= STEP_BYTES:
                break
        return found

    def move(self, chunk: Chunk, entries: list[Entry], disk_bytes: int) -> Work[None]:
        """Point a chunk at its messages' new offsets, unless the chunk has changed meanwhile."""
        if self._rows.all.get(chunk.number) is chunk:
            is_wanted = chunk in self._mailboxes.wanted
            self._mailboxes.delete(chunk, keeps_place=True)
            self._add(chunk.mailbox, entries, chunk.size_bytes, disk_bytes, chunk.expires_at_ms)
            if is_wanted:
                self._mailboxes.wanted[cast(Chunk, self._rows.all[chunk.number])] = None
        yield

    def first_needed(self, end: int) -> int:
        """Return the lowest offset to which a chunk refers, or else `end`."""
        return min([end, *(int(offset) for offset, _ in self._mailboxes.chunks[:1])])

    def give_up_below(self, end: int) -> Work[int]:
        """Stop using the records below `first_needed`, and return that offset."""
        self.start = max(self.start, self.first_needed(end))
        yield
        return self.start


def _is_unsent(row: Copy | Chunk) -> bool:
    return isinstance(row, Copy) and not row.packet_id


def _parts(copies: list[Copy]) -> Iterator[list[Copy]]:
    """Divide copies into chunks."""
    part, size_bytes = list[Copy](), 0
    for copy in copies:
        if len(part) == CHUNK_COPIES or size_bytes >= CHUNK_BYTES:
            yield part
            part, size_bytes = [], 0
        part.append(copy)
        size_bytes += len(copy.message.record)
    if part:
        yield part
