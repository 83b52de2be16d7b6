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

from streamlog.model.redaction import redacted_start

JOIN_S: Final = 60.0
SOURCES_MAX: Final = 100
"""The number of sources for each kind of event in a minute. Further sources are counted together."""
DISTINCT_MAX: Final = 10
"""The number of different lines for each source in a minute. Further ones are only counted."""
TEXT_CHARACTERS_MAX: Final = 300

_Fields = tuple[tuple[str, str], ...]


class Log:
    """The rate-limited event log of one gateway, which counts repeated events instead of writing them."""

    def __init__(self) -> None:
        self._repeats: dict[str, dict[str, Counter[_Fields]]] = {}

    def warn(self, event: str, source: str, **values: str) -> None:
        """Write or count an event. Its `source` is the address, user or topic that caused it."""
        sources = self._repeats.setdefault(event, {})
        if source not in sources and len(sources) >= SOURCES_MAX:
            sources.setdefault("", Counter())[()] += 1
            return
        counts = sources.setdefault(source, Counter())
        fields = tuple((k, redacted_start(v, TEXT_CHARACTERS_MAX)) for k, v in values.items() if v)
        if fields in counts:
            counts[fields] += 1
        elif len(counts) >= DISTINCT_MAX:
            counts[(("source", source),)] += 1
        else:
            counts[fields] = 0
            _write(event, fields)

    def flush(self) -> None:
        """Write the counts, and start a new minute."""
        repeats, self._repeats = self._repeats, {}
        for event, sources in repeats.items():
            for fields, count in (pair for each in sources.values() for pair in each.items()):
                if count:
                    _write(event, fields, repeated=count)

    async def flush_forever(self) -> None:
        """Flush every minute, and once more when cancelled."""
        while True:
            try:
                await asyncio.sleep(JOIN_S)
            finally:
                self.flush()


def _write(event: str, fields: _Fields, **more: int) -> None:
    time = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
    print(json.dumps({"time": time, "event": event, **dict(fields), **more}), file=sys.stderr)
