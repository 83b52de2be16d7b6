"""Turns log events of the client into notes for the user of a command."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from typing import Any, Final

from streamlog.model.settings.quantity import format_quantity
from streamlog.model.text import join_first_few

_DELETED_SOON_TEXT: Final = "They are deleted soon after they are stored"
_NOTES_BY_EVENT: Final[Mapping[str, Callable[[Any], str]]] = {
    "reading_awaits_transaction": lambda event: (
        f"waiting for an open transaction in {join_first_few(event.partitions)};"
        " 'streamlog transaction list' shows it"
    ),
    "fetch_keeps_failing": lambda event: (
        f"still trying to read {event.topic}/{event.partition}: {event.error}"
    ),
    "timestamps_look_like_seconds": lambda event: (
        f"records have timestamps like {event.timestamp_ms}: are those seconds, not milliseconds?"
        f" {_DELETED_SOON_TEXT}. To keep them, produce them again with timestamps in milliseconds."
        " If --timestamp-field holds seconds, add --timestamp-format s."
    ),
    "records_expired_already": lambda event: (
        "records are older than the topic's retention"
        f" (retention.ms is {format_quantity(event.retention_ms, 'ms')}). {_DELETED_SOON_TEXT}."
        " To keep them, raise the retention now, for example with"
        f" 'streamlog topic alter {event.topic} --set retention.ms=unlimited'."
        " Then produce any deleted records again."
    ),
    "field_left_out": lambda event: (
        f"a value has {event.what}, which schema {event.schema_id} does not declare;"
        " undeclared fields are left out, and --values bytes keeps everything"
    ),
}
"""Maps the name of a client's log event to a function that builds the message for a command's user.

The function gets the log record, whose attributes hold the event's values.
"""


class EventNoteHandler(logging.Handler):
    """A logging handler that turns chosen log events of the client into messages for a command's user."""

    def __init__(self, note: Callable[[str], object], *events: str) -> None:
        """Create a handler that calls `note` with a message, in the thread that logs the event."""
        super().__init__()
        self._notify_user = note
        self._formatters_by_event = {event: _NOTES_BY_EVENT[event] for event in events}

    def emit(self, record: logging.LogRecord) -> None:
        """Send the user the message for this log record, if it is one of the chosen events."""
        if format_message := self._formatters_by_event.get(record.msg):
            self._notify_user(format_message(record))
