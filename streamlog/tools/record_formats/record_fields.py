"""Finds the fields of a CSV row or a JSON object that become its record's key and time."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass

from streamlog.tools.record_formats.field_times import TimestampFieldParser
from streamlog.tools.record_formats.parser import LineUnreadable, ParsedRecord, quote_names


@dataclass(frozen=True, slots=True)
class KeyAndTimestampFields:
    """The fields of a CSV row or a JSON object that supply its record's key and timestamp.

    The user names them with `--key-field` and `--timestamp-field`. Both fields also stay in the value.
    """

    key: str | None = None
    timestamp_parser: TimestampFieldParser | None = None
    time_is_optional: bool = False
    """Whether the time field may be empty, because `--timestamp` gives a default."""

    @property
    def names(self) -> list[str]:
        """The names of the key field and the timestamp field, without any that the user did not give."""
        names = (self.key, None if self.timestamp_parser is None else self.timestamp_parser.field)
        return [name for name in names if name is not None]

    def record(self, value: bytes, text_of: Callable[[str], str | None]) -> ParsedRecord:
        """Build a record with this value, and with the key and the timestamp from the chosen fields.

        `text_of` returns the text of a field as it was written, or None for a null. Raises
        LineUnreadable.
        """
        key = None if self.key is None else text_of(self.key)
        timestamp_ms = None
        if self.timestamp_parser is not None:
            if time_text := text_of(self.timestamp_parser.field):
                timestamp_ms = self.timestamp_parser.read(time_text)
            elif not self.time_is_optional:
                raise LineUnreadable(
                    f"its {self.timestamp_parser.field!r} is empty; --timestamp gives such records a time"
                )
        return ParsedRecord(None if key is None else key.encode(), value, None, None, timestamp_ms)


def find_field_name(name: str, names: Collection[str]) -> str:
    """Find `name` in `names`, ignoring case if there is no exact match. Raises LineUnreadable."""
    if name in names:
        return name
    matching_names = [candidate for candidate in names if candidate.casefold() == name.casefold()]
    if len(matching_names) != 1:
        raise LineUnreadable(
            f"it has no field {name!r}; its fields are {quote_names(names) or 'none'}"
        )
    return matching_names[0]
