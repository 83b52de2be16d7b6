"""A gateway's own log: one line of JSON on standard error for each event.

Callers can cause these events at will, so the log is bounded. Of equal events, the first of a minute
is written at once, and the number of the others at the end of that minute. The bound is per source, so
a flood from one address does not hide what happens at another.
"""

from __future__ import annotations

import asyncio
import json
import sys
from collections import Counter
from datetime import UTC, datetime
from typing import Final

from streamlog.model.redaction import redact_and_truncate

FLUSH_INTERVAL_S: Final = 60.0
SOURCES_MAX: Final = 100
"""The most sources (addresses, users or topics) that are logged separately per event in one minute.

The events of further sources are counted together.
"""
LINES_PER_SOURCE_MAX: Final = 10
"""The most different log lines per event and source (an address, user or topic) in one minute.

Further lines are only counted.
"""
TEXT_CHARACTERS_MAX: Final = 300

_Fields = tuple[tuple[str, str], ...]


class GatewayLog:
    """The rate-limited event log of one gateway, which counts repeated events instead of writing them."""

    def __init__(self) -> None:
        self._repeat_counts: dict[str, dict[str, Counter[_Fields]]] = {}

    def warn(self, event: str, source: str, **values: str) -> None:
        """Log a warning, or only count it if it repeats within the current minute.

        `source` is the address, user or topic that caused it.
        """
        counts_by_source = self._repeat_counts.setdefault(event, {})
        if source not in counts_by_source and len(counts_by_source) >= SOURCES_MAX:
            counts_by_source.setdefault("", Counter())[()] += 1
            return
        counts_by_fields = counts_by_source.setdefault(source, Counter())
        fields = tuple(
            (name, redact_and_truncate(value, TEXT_CHARACTERS_MAX))
            for name, value in values.items()
            if value
        )
        if fields in counts_by_fields:
            counts_by_fields[fields] += 1
        elif len(counts_by_fields) >= LINES_PER_SOURCE_MAX:
            counts_by_fields[(("source", source),)] += 1
        else:
            counts_by_fields[fields] = 0
            _write_event(event, fields)

    def flush(self) -> None:
        """Log how often each warning was repeated since the last flush, and reset the counts."""
        repeat_counts = self._repeat_counts
        self._repeat_counts = {}
        for event, counts_by_source in repeat_counts.items():
            for fields, count in (
                fields_and_count
                for source_counts in counts_by_source.values()
                for fields_and_count in source_counts.items()
            ):
                if count:
                    _write_event(event, fields, repeated=count)

    async def flush_forever(self) -> None:
        """Log the counts of repeated warnings every minute, and once more when cancelled."""
        while True:
            try:
                await asyncio.sleep(FLUSH_INTERVAL_S)
            finally:
                self.flush()


def _write_event(event: str, fields: _Fields, **extra_fields: int) -> None:
    timestamp = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    print(
        json.dumps({"time": timestamp, "event": event, **dict(fields), **extra_fields}),
        file=sys.stderr,
    )
