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
"""The number of sources for each kind of event in a minute. Further sources are counted together."""
LINES_PER_SOURCE_MAX: Final = 10
"""The number of different lines for each source in a minute. Further ones are only counted."""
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
        sources = self._repeat_counts.setdefault(event, {})
        if source not in sources and len(sources) >= SOURCES_MAX:
            sources.setdefault("", Counter())[()] += 1
            return
        counts = sources.setdefault(source, Counter())
        fields = tuple(
            (k, redact_and_truncate(v, TEXT_CHARACTERS_MAX)) for k, v in values.items() if v
        )
        if fields in counts:
            counts[fields] += 1
        elif len(counts) >= LINES_PER_SOURCE_MAX:
            counts[(("source", source),)] += 1
        else:
            counts[fields] = 0
            _write_event(event, fields)

    def flush(self) -> None:
        """Log how often each warning was repeated since the last flush, and reset the counts."""
        repeats = self._repeat_counts
        self._repeat_counts = {}
        for event, sources in repeats.items():
            for fields, count in (pair for each in sources.values() for pair in each.items()):
                if count:
                    _write_event(event, fields, repeated=count)

    async def flush_forever(self) -> None:
        """Log the counts of repeated warnings every minute, and once more when cancelled."""
        while True:
            try:
                await asyncio.sleep(FLUSH_INTERVAL_S)
            finally:
                self.flush()


def _write_event(event: str, fields: _Fields, **more: int) -> None:
    time = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    print(json.dumps({"time": time, "event": event, **dict(fields), **more}), file=sys.stderr)
