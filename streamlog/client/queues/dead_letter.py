"""A message that its queue gave up, and how some of them are chosen."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import datetime
from math import inf

from streamlog.client.arguments import OFFSET_MAX, check_text, milliseconds, texts
from streamlog.client.queues.bindings import Binding, HeaderCondition, to_message
from streamlog.client.records import ConsumerRecord, Headers
from streamlog.model import record_filter
from streamlog.model.dead_letter import PREFIX, origin_of
from streamlog.model.errors import StreamlogError
from streamlog.v1.record_pb2 import Record


@dataclass(frozen=True, slots=True)
class DeadLetter:
    """From `topic` to `headers` it is the message as workers saw it."""

    id: str
    """PARTITION/OFFSET in the dead-letter topic."""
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


def letter_of(record: ConsumerRecord, queue: str) -> DeadLetter | None:
    """None: it is no dead letter of this queue."""
    if (origin := origin_of(record.headers, queue)) is None:
        return None
    return DeadLetter(
        id=f"{record.partition}/{record.offset}",
        key=record.key,
        value=record.value,
        headers=tuple(each for each in record.headers if not each[0].startswith(PREFIX)),
        **origin._asdict(),
    )


class DeadLetterFilter:
    """Passes the dead letters that meet all that is given. Raises TypeError, ValueError.

    Args:
        ids: As `DeadLetter.id`; an empty list passes none.
        topic: That they came from.
        error: A part of their error.
        since, until: When they died: Unix milliseconds, or a datetime with a time zone.
        key, all_of, any_of, none_of: As of `Binding`.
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
        self._topic, self._error = topic, error
        self._places = None if ids is None else set(map(_place, texts("ids", ids)))
        self._since_ms = -inf if since is None else milliseconds("since", since)
        self._until_ms = inf if until is None else milliseconds("until", until)
        binding = Binding(topic, key=key, all_of=all_of, any_of=any_of, none_of=none_of)
        self._filter = to_message(binding).filter
        try:
            record_filter.check_filter(self._filter)
        except StreamlogError as refusal:
            raise ValueError(refusal.message) from None

    def span(self, partition: int) -> range:
        """The offsets of a `partition` of the dead-letter topic outside of which none passes."""
        if self._places is None:
            return range(OFFSET_MAX)
        offsets = [offset for number, offset in self._places if number == partition]
        return range(min(offsets, default=0), max(offsets, default=-1) + 1)

    def passes(self, letter: DeadLetter) -> bool:
        """Whether the `letter` is one of those."""
        headers = [{"name": name, "value": value} for name, value in letter.headers]
        return (
            (self._places is None or _place(letter.id) in self._places)
            and self._topic in ("", letter.topic)
            and self._error in letter.error
            and self._since_ms <= letter.died_at_ms < self._until_ms
            and record_filter.passes(self._filter, Record(key=letter.key, headers=headers))
        )


def _place(id_: str) -> tuple[int, int]:
    if not (found := re.fullmatch("(0|[1-9][0-9]{0,8})/(0|[1-9][0-9]{0,17})", id_)):
        raise ValueError(f"{id_!r} is no id of a dead letter; they look like 0/17")
    return int(found[1]), int(found[2])
