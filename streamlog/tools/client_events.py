"""Turns log events of the client into notes for the user of a command."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import Any, Final

from streamlog.model.settings.quantity import quantity_text
from streamlog.model.text import first_of

_DELETED: Final = "They are deleted soon after they are stored"
_NOTES: Final[Mapping[str, Callable[[Any], str]]] = {
    "reading_awaits_transaction": lambda event: (
        f"waiting for an open transaction in {first_of(event.partitions)};"
        " 'streamlog transaction list' shows it"
    ),
    "fetch_keeps_failing": lambda event: (
        f"still trying to read {event.topic}/{event.partition}: {event.error}"
    ),
    "timestamps_look_like_seconds": lambda event: (
        f"records have timestamps like {event.timestamp_ms}: are those seconds, not milliseconds?"
        f" {_DELETED}"
    ),
    "records_expired_already": lambda event: (
        "records are older than the topic's retention"
        f" (retention.ms is {quantity_text(event.retention_ms, 'ms')}). {_DELETED}"
    ),
    "field_left_out": lambda event: (
        f"a value has {event.what}, which schema {event.schema_id} does not declare;"
        " undeclared fields are left out, and --values bytes keeps everything"
    ),
}
"""The note for each event. An event's values are attributes of its log record."""


class EventNotes(logging.Handler):
    """A handler for the client's logger that makes notes of some events, and ignores the others."""

    def __init__(self, note: Callable[[str], object], *events: str) -> None:
        """Create a handler that calls `note` in the thread that logs one of the `events`."""
        super().__init__()
        self._note = note
        self._texts = {event: _NOTES[event] for event in events}

    def emit(self, record: logging.LogRecord) -> None:
        """Make the note, if this is one of the chosen events."""
        if text_of := self._texts.get(record.msg):
            self._note(text_of(record))
