"""Finds the fields of a CSV row or a JSON object that become its record's key and time."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import dataclass

from streamlog.tools.record_formats.field_times import FieldTimes
from streamlog.tools.record_formats.parser import LineUnreadable, ParsedRecord, listed


@dataclass(frozen=True, slots=True)
class RecordFields:
    """The options `--key-field` and `--timestamp-field`. Both fields also stay in the value."""

    key: str | None = None
    times: FieldTimes | None = None
    time_is_optional: bool = False
    """Whether the time field may be empty, because `--timestamp` gives a default."""

    @property
    def names(self) -> list[str]:
        """The names of the key field and the time field, as far as the user gave them."""
        names = (self.key, None if self.times is None else self.times.field)
        return [name for name in names if name is not None]

    def record(self, value: bytes, text_of: Callable[[str], str | None]) -> ParsedRecord:
        """Return the record with this value. Raises LineUnreadable.

        `text_of` returns the text of a field as it was written, or None for a null.
        """
        key = None if self.key is None else text_of(self.key)
        timestamp_ms = None
        if self.times is not None:
            if time := text_of(self.times.field):
                timestamp_ms = self.times.read(time)
            elif not self.time_is_optional:
                raise LineUnreadable(
                    f"its {self.times.field!r} is empty; --timestamp gives such records a time"
                )
        return ParsedRecord(None if key is None else key.encode(), value, None, None, timestamp_ms)


def field_named(name: str, names: Collection[str]) -> str:
    """Find `name` in `names`, ignoring case if there is no exact match. Raises LineUnreadable."""
    if name in names:
        return name
    similar = [each for each in names if each.casefold() == name.casefold()]
    if len(similar) != 1:
        raise LineUnreadable(f"it has no field {name!r}; its fields are {listed(names) or 'none'}")
    return similar[0]
