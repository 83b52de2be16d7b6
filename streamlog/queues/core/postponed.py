"""Keeps the messages that wait behind one key from using up max.open.

When a key has too many open messages, the queue *postpones* its further ones. It moves its cursor
past them, and stores only the range of offsets in which they lie. It reads that range again when
the key has room (docs/adr/0036-queues-as-subscriptions.md).

Invariant: a range contains no open or finished message of its key and priority. To keep that true,
all new messages of a key are postponed while it has a range, whatever the queue's settings are.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Final

from streamlog.model.partitioning import PartitionId
from streamlog.queues.core.open_messages import OpenMessages
from streamlog.queues.core.state import MessageRange, PostponedRange

KEYS_MAX: Final = 256
"""The most keys with postponed messages. The messages of further keys count toward max.open."""
OFFSETS_END: Final = 1 << 63

PartitionKey = tuple[PartitionId, int]
"""A partition and the hash of a key."""


class PostponedKeys:
    """Remembers the offsets of the messages that a queue has skipped because their key is backed up.

    The queue reads these *postponed* messages again once the key has room. The state includes changes
    that are not committed yet.
    """

    def __init__(
        self, stored: Mapping[PartitionId, Sequence[PostponedRange]], open_messages: OpenMessages
    ) -> None:
        self._open_messages = open_messages
        self._ranges: dict[PartitionKey, dict[int, PostponedRange]] = {}
        """The ranges of each key, by priority. The keys are in round-robin order."""
        for partition, ranges in stored.items():
            for each in ranges:
                self._ranges.setdefault((partition, each.key_hash), {})[each.priority] = each
        open_messages.postponed_keys = self._ranges
        self.changed_partitions: dict[PartitionId, None] = {}
        """The partitions whose ranges the next change must store."""

    def __bool__(self) -> bool:
        return bool(self._ranges)

    def ranges_of(self, partition: PartitionId) -> list[PostponedRange]:
        """Return a partition's offset ranges with postponed messages, for all keys and priorities."""
        return [each for key in self._keys_of(partition) for each in self._ranges[key].values()]

    def postpone_if_crowded(self, message: MessageRange, *, may_begin: bool) -> bool:
        """Postpone a newly read message if its key is backed up, and return whether it was postponed.

        A key is backed up if it already has postponed messages. With `may_begin`, it is also backed up
        if it has too many unfinished messages.
        """
        key = (message.topic_id, message.partition), message.key_hash
        if key not in self._ranges:
            if not (
                may_begin
                and len(self._ranges) < KEYS_MAX
                and self._open_messages.is_key_crowded(message)
            ):
                return False
            self._ranges[key] = {}
        ranges = self._ranges[key]
        offset = message.offset
        priority = message.priority
        known = ranges.get(priority) or PostponedRange(
            key[1], priority, offset, 0, 0, message.timestamp_ms
        )
        ranges[priority] = known._replace(end=offset + 1, messages=known.messages + 1)
        self.changed_partitions[key[0]] = None
        return True

    def keys_with_room(self) -> Iterator[PartitionKey]:
        """Yield the keys whose postponed messages the queue has room for again, in round-robin order."""
        return (
            key
            for key, ranges in self._ranges.items()
            if self._open_messages.needs_more_of_key(key[1], ranges)
        )

    def move_to_back(self, key: PartitionKey) -> None:
        """Move a key to the end of the round-robin order."""
        self._ranges[key] = self._ranges.pop(key)

    def first_postponed_offset(self, key: PartitionKey) -> int | None:
        """Return the offset of a key's first postponed message, or None if it has none."""
        return min((each.start for each in self._ranges.get(key, {}).values()), default=None)

    def key_hashes_starting_in(self, partition: PartitionId, offsets: range) -> list[int]:
        """Return the hashes of the keys whose postponed messages begin within these offsets."""
        return [
            key[1]
            for key in self._keys_of(partition)
            if (self.first_postponed_offset(key) or 0) in offsets
        ]

    def resume(
        self,
        partition: PartitionId,
        offsets: range,
        messages: Iterable[MessageRange],
        admit: Callable[[MessageRange], None],
    ) -> int:
        """Pass postponed messages that were read again to `admit`, as far as their keys have room.

        Return how many postponed messages no longer exist. `messages` must have all messages at these
        offsets for the keys that `key_hashes_starting_in` returns.
        """
        reached = dict.fromkeys(self.key_hashes_starting_in(partition, offsets), offsets.stop)
        for message in messages:
            if message.offset >= reached.get(message.key_hash, 0):
                continue
            ranges = self._ranges[partition, message.key_hash]
            known = ranges.get(message.priority)
            if known is None or not known.start <= message.offset < known.end:
                continue
            has_room = not (
                self._open_messages.is_full(message) or self._open_messages.is_key_crowded(message)
            )
            left = max(0, known.messages - 1) if has_room else known.messages
            ranges[known.priority] = known._replace(
                messages=left, timestamp_ms=message.timestamp_ms
            )
            if has_room:
                admit(message)
            else:
                reached[message.key_hash] = message.offset
        return sum(
            self._trim_ranges((partition, each), start, OFFSETS_END)
            for each, start in reached.items()
        )

    def keep_only_offsets(
        self, partition: PartitionId, start: int = 0, end: int = OFFSETS_END
    ) -> int:
        """Forget a partition's postponed messages outside `start` to `end`, and return their number.

        The number is too low if only a part of a key's offset range is cut off. The other lost messages
        are counted when that range is used up.
        """
        return sum(self._trim_ranges(key, start, end) for key in self._keys_of(partition))

    def _trim_ranges(self, key: PartitionKey, start: int, end: int) -> int:
        ranges = self._ranges[key]
        dropped = 0
        for known in list(ranges.values()):
            kept = range(max(start, known.start), min(end, known.end))
            left = min(known.messages, len(kept))
            if kept != range(known.start, known.end):
                self.changed_partitions[key[0]] = None
            ranges[known.priority] = known._replace(start=kept.start, end=kept.stop, messages=left)
            dropped += known.messages - left
            if not kept:
                del ranges[known.priority]
        if not ranges:
            del self._ranges[key]
        return dropped

    def _keys_of(self, partition: PartitionId) -> list[PartitionKey]:
        return [key for key in self._ranges if key[0] == partition]
