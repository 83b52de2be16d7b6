"""Dead letters, which are messages that a queue has given up on, and a filter for them."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from math import inf

from streamlog.client.arguments import OFFSET_MAX, check_text, checked_string_list, checked_time_ms
from streamlog.client.queues.bindings import Binding, HeaderCondition, binding_to_proto
from streamlog.client.records import ConsumerRecord, Headers
from streamlog.model import record_filter
from streamlog.model.dead_letter import DLQ_HEADER_PREFIX, parse_dead_letter_origin
from streamlog.model.errors import StreamlogError
from streamlog.v1.record_pb2 import Record


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """A message that a queue has given up on and copied to its dead-letter topic.

    The fields from `topic` to `headers` describe the original message, as workers saw it.

    Attributes:
        id: The position in the dead-letter topic, as "PARTITION/OFFSET".
        topic: The topic that stores the message.
        partition: The partition that stores the message.
        offset: The message's offset in that partition.
        timestamp_ms: The message's timestamp, in Unix milliseconds.
        key: The key, or None.
        value: The value, or None.
        headers: The headers, as (name, value) pairs.
        attempts: The number of deliveries that the message had.
        error: The error that was recorded for it.
        died_at_ms: The time at which it became a dead letter, in Unix milliseconds.
    """

    id: str
    topic: str
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: Headers
    attempts: int
    error: str
    died_at_ms: int


def dead_letter_from_record(record: ConsumerRecord, queue: str) -> DeadLetter | None:
    """Convert a record of a dead-letter topic to a `DeadLetter`.

    Return None unless its headers show that it is a dead letter of the queue named `queue`.
    """
    if (origin := parse_dead_letter_origin(record.headers, queue)) is None:
        return None
    return DeadLetter(
        id=f"{record.partition}/{record.offset}",
        key=record.key,
        value=record.value,
        headers=tuple(
            header for header in record.headers if not header[0].startswith(DLQ_HEADER_PREFIX)
        ),
        **origin._asdict(),
    )


class DeadLetterFilter:
    """Selects the dead letters that meet all the given conditions.

    Args:
        ids: The values of `DeadLetter.id` to select. An empty list selects nothing.
        topic: The topic that the messages came from.
        error: A text that the error must contain.
        since: The earliest `died_at_ms`, as Unix milliseconds or a datetime with a time zone.
        until: The exclusive upper bound for `died_at_ms`, in the same forms.
        key: A pattern for the key, as in `Binding`.
        all_of: Header conditions that must all hold.
        any_of: Header conditions of which at least one must hold.
        none_of: Header conditions of which none may hold.

    Raises:
        TypeError: An argument has the wrong type.
        ValueError: An id, a time or the key pattern is invalid.

    Example:
        ```python
        from streamlog.client import DeadLetterFilter

        timeouts = DeadLetterFilter(error="TimeoutError")
        for letter in await admin.list_dead_letters("emails", where=timeouts):
            print(letter.id, letter.error)
        ```
    """

    def __init__(
        self,
        *,
        ids: Collection[str] | None = None,
        topic: str = "",
        error: str = "",
        since: int | datetime | None = None,
        until: int | datetime | None = None,
        key: str = "",
        all_of: Sequence[HeaderCondition] = (),
        any_of: Sequence[HeaderCondition] = (),
        none_of: Sequence[HeaderCondition] = (),
    ) -> None:
        check_text(error=error)
        self._topic = topic
        self._error = error
        self._selected_positions = (
            None
            if ids is None
            else set(map(_parse_dead_letter_id, checked_string_list("ids", ids)))
        )
        self._since_ms = -inf if since is None else checked_time_ms("since", since)
        self._until_ms = inf if until is None else checked_time_ms("until", until)
        binding = Binding(topic, key=key, all_of=all_of, any_of=any_of, none_of=none_of)
        self._filter = binding_to_proto(binding).filter
        try:
            record_filter.check_filter(self._filter)
        except StreamlogError as refusal:
            raise ValueError(refusal.message) from None

    def span(self, partition: int) -> range:
        """Return the offsets that a scan for this filter has to cover.

        Args:
            partition: The number of a partition of the dead-letter topic.

        Returns:
            A range outside of which no dead letter of that partition passes.
        """
        if self._selected_positions is None:
            return range(OFFSET_MAX)
        offsets = [offset for number, offset in self._selected_positions if number == partition]
        return range(min(offsets, default=0), max(offsets, default=-1) + 1)

    def passes(self, letter: DeadLetter) -> bool:
        """Return whether a dead letter meets all the conditions.

        Args:
            letter: The dead letter to test.
        """
        headers = [{"name": name, "value": value} for name, value in letter.headers]
        return (
            (
                self._selected_positions is None
                or _parse_dead_letter_id(letter.id) in self._selected_positions
            )
            and self._topic in ("", letter.topic)
            and self._error in letter.error
            and self._since_ms <= letter.died_at_ms < self._until_ms
            and record_filter.passes_filter(self._filter, Record(key=letter.key, headers=headers))
        )


def _parse_dead_letter_id(dead_letter_id: str) -> tuple[int, int]:
    if not (match := re.fullmatch("(0|[1-9][0-9]{0,8})/(0|[1-9][0-9]{0,17})", dead_letter_id)):
        raise ValueError(f"{dead_letter_id!r} is not the id of a dead letter, such as 0/17")
    return int(match[1]), int(match[2])
