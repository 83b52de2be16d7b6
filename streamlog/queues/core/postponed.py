"""Keeps one key's backlog from using up a queue's limit on unfinished messages, the setting max.open.

When a key has too many unfinished messages, the queue *postpones* its further ones. The queue moves
its read position past them, and stores only the range of offsets in which they lie. It reads that
range again when the key has room (docs/adr/0036-queues-as-subscriptions.md).

Invariant: a range contains only postponed messages of its key and priority, none that were admitted
or finished. To keep that true, all new messages of a key are postponed while it has a range,
whatever the queue's settings are.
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
        """The offset ranges of each key's postponed messages, by priority. The keys are in round-robin order.
        """
        for partition, ranges in stored.items():
            for postponed_range in ranges:
                self._ranges.setdefault((partition, postponed_range.key_hash), {})[
                    postponed_range.priority
                ] = postponed_range
        open_messages.postponed_keys = self._ranges
        self.changed_partitions: dict[PartitionId, None] = {}
        """The partitions whose ranges of postponed offsets have changed since the queue's last commit record.
        """

    def __bool__(self) -> bool:
        return bool(self._ranges)

    def ranges_of(self, partition: PartitionId) -> list[PostponedRange]:
        """Return a partition's offset ranges with postponed messages, for all keys and priorities."""
        return [
            postponed_range
            for key in self._keys_of(partition)
            for postponed_range in self._ranges[key].values()
        ]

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
        postponed_range = ranges.get(priority) or PostponedRange(
            key[1], priority, offset, 0, 0, message.timestamp_ms
        )
        ranges[priority] = postponed_range._replace(
            end=offset + 1, messages=postponed_range.messages + 1
        )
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
        return min(
            (postponed_range.start for postponed_range in self._ranges.get(key, {}).values()),
            default=None,
        )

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
        resume_offset_by_key = dict.fromkeys(
            self.key_hashes_starting_in(partition, offsets), offsets.stop
        )
        for message in messages:
            if message.offset >= resume_offset_by_key.get(message.key_hash, 0):
                continue
            ranges = self._ranges[partition, message.key_hash]
            postponed_range = ranges.get(message.priority)
            if (
                postponed_range is None
                or not postponed_range.start <= message.offset < postponed_range.end
            ):
                continue
            has_room = not (
                self._open_messages.is_full(message) or self._open_messages.is_key_crowded(message)
            )
            remaining_count = (
                max(0, postponed_range.messages - 1) if has_room else postponed_range.messages
            )
            ranges[postponed_range.priority] = postponed_range._replace(
                messages=remaining_count, timestamp_ms=message.timestamp_ms
            )
            if has_room:
                admit(message)
            else:
                resume_offset_by_key[message.key_hash] = message.offset
        return sum(
            self._trim_ranges((partition, key_hash), start, OFFSETS_END)
            for key_hash, start in resume_offset_by_key.items()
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
        dropped_count = 0
        for postponed_range in list(ranges.values()):
            kept_offsets = range(max(start, postponed_range.start), min(end, postponed_range.end))
            remaining_count = min(postponed_range.messages, len(kept_offsets))
            if kept_offsets != range(postponed_range.start, postponed_range.end):
                self.changed_partitions[key[0]] = None
            ranges[postponed_range.priority] = postponed_range._replace(
                start=kept_offsets.start, end=kept_offsets.stop, messages=remaining_count
            )
            dropped_count += postponed_range.messages - remaining_count
            if not kept_offsets:
                del ranges[postponed_range.priority]
        if not ranges:
            del self._ranges[key]
        return dropped_count

    def _keys_of(self, partition: PartitionId) -> list[PartitionKey]:
        return [key for key in self._ranges if key[0] == partition]
