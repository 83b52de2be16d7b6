"""Reads the time of a record from the text of a field, for `produce --timestamp-field`.

Without a format, only forms that have one meaning are accepted: ISO 8601, and Unix times whose size
shows their unit. A date such as 01/02/2026 needs `--timestamp-format`.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta, tzinfo
from decimal import Decimal
from typing import Final
from zoneinfo import ZoneInfo

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.position_specs import TIME_MS_MAX
from streamlog.tools.record_formats.parser import LineUnreadable, quote_shortened

_MS_PER_UNIT: Final = {
    "s": Decimal(1_000),
    "ms": Decimal(1),
    "us": Decimal("1e-3"),
    "ns": Decimal("1e-6"),
}
"""Milliseconds in each unit."""
_UNIT_BY_DIGITS: Final = {10: "s", 13: "ms", 16: "us", 19: "ns"}
"""The unit of a Unix time by its number of digits, which holds from the year 2001 to 2286."""
_NUMBER: Final = re.compile(r"([0-9]{1,19})(\.[0-9]{1,9})?")
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class TimestampFieldParser:
    """Converts the text of one field into Unix milliseconds."""

    def __init__(
        self, field: str, form: str | None, zone: str | None, note: Callable[[str], None]
    ) -> None:
        """Create a parser from the user's options. Raises CommandFailed if one is invalid.

        Args:
            field: The name of the field.
            form: A unit of Unix time or a pattern for `strptime`; None accepts the unambiguous forms.
            zone: The time zone of times that are written without one; None is this machine's.
            note: Called once for each assumption that the parser makes, such as a unit.
        """
        if form is not None and form not in _MS_PER_UNIT and not re.search("%[YyG]", form):
            raise CommandFailed(
                f"--timestamp-format {form!r} is neither a unit (s, ms, us, ns) nor a pattern with a"
                " year, such as '%d.%m.%Y %H:%M'",
                EXIT_USAGE,
            )
        self.field = field
        self._timestamp_format = form
        self._zone = None if zone is None else _parse_time_zone(zone)
        self._notify_user = note
        self._reported_assumptions: set[str] = set()

    def read(self, text: str) -> int:
        """Parse a field's text as a time, and return Unix milliseconds. Raises LineUnreadable."""
        time_ms = None
        with suppress(ValueError, OverflowError, OSError, re.error):
            time_ms = self._to_unix_ms(text.strip())
        if time_ms is not None and 0 <= time_ms <= TIME_MS_MAX:
            return time_ms
        if time_ms is not None:
            problem = "is not between the years 1970 and 9999"
        elif self._timestamp_format is not None:
            problem = f"does not match --timestamp-format {self._timestamp_format!r}"
        else:
            problem = (
                "is neither ISO 8601 (2026-01-31T12:00Z) nor a recent Unix time; describe it with"
                " --timestamp-format, such as '%d/%m/%Y %H:%M', '%m/%d/%Y' or s for seconds"
            )
        raise LineUnreadable(f"its {self.field!r} is {quote_shortened(text)}, which {problem}")

    def _to_unix_ms(self, text: str) -> int | None:
        if self._timestamp_format is not None and self._timestamp_format not in _MS_PER_UNIT:
            return self._datetime_to_ms(datetime.strptime(text, self._timestamp_format), text)  # noqa: DTZ007
        number_match = _NUMBER.fullmatch(text)
        if number_match is None:
            iso_text = re.sub(r" ?(UTC|GMT|z)$", "Z", text)
            return (
                None
                if self._timestamp_format
                else self._datetime_to_ms(datetime.fromisoformat(iso_text), text)
            )
        unit = self._timestamp_format or _UNIT_BY_DIGITS.get(len(number_match[1]))
        if unit is None:
            return None
        if self._timestamp_format is None and unit != "ms":
            self._notify_once(f"{self.field!r} is read as Unix time in the unit {unit!r}")
        return int(Decimal(text) * _MS_PER_UNIT[unit])

    def _datetime_to_ms(self, moment: datetime, text: str) -> int:
        if moment.tzinfo is None:
            first_candidate, second_candidate = (
                self._with_time_zone(moment.replace(fold=fold)) for fold in (0, 1)
            )
            if first_candidate.timestamp() != second_candidate.timestamp():
                raise LineUnreadable(
                    f"its {self.field!r} is {quote_shortened(text)}, which occurs twice or never because the"
                    " clocks change then; add its offset, or give a fixed one, as --time-zone +01:00"
                )
            if self._zone is None and not self._reported_assumptions & {"zone"}:
                self._reported_assumptions.add("zone")
                self._notify_user(
                    f"{self.field!r} has no time zone, so it is read as local time"
                    f" ({first_candidate.tzname()}); --time-zone chooses another zone"
                )
            moment = first_candidate
        return (moment - _EPOCH) // timedelta(milliseconds=1)

    def _with_time_zone(self, moment: datetime) -> datetime:
        return moment.astimezone() if self._zone is None else moment.replace(tzinfo=self._zone)

    def _notify_once(self, note: str) -> None:
        if note not in self._reported_assumptions:
            self._reported_assumptions.add(note)
            self._notify_user(note)


def _parse_time_zone(name: str) -> tzinfo | None:
    if name.upper() in {"UTC", "Z"}:
        return UTC
    try:
        return datetime.strptime(name, "%z").tzinfo if name[:1] in "+-" else ZoneInfo(name)
    except (ValueError, KeyError, OSError):
        raise CommandFailed(
            f"--time-zone {name!r} is unknown; give UTC, an offset such as +01:00, or a name such as"
            " Europe/Oslo",
            EXIT_USAGE,
        ) from None
