"""Tracks where each produced record was stored, or why it failed."""

from __future__ import annotations

import asyncio
import json
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from streamlog.cli.output import Output

if TYPE_CHECKING:
    from streamlog.client import ClientError, RecordMetadata


Delivery = Callable[["RecordMetadata | None", "ClientError | None"], None]
"""A callback that receives a record's location or its error. The offset is -1 if it is no longer
known.
"""


class ProduceReport:
    """Collects acknowledgements, and prints each one or a JSON summary if the user asked for it.

    Invariant: every record that has a `delivery` callback is counted once, as stored or as failed.
    """

    def __init__(self, topic: str, output: Output, *, each: bool) -> None:
        self._topic, self._output, self._each = topic, output, each
        self.failed = 0
        self.first_line = 0
        """The number of the first line whose record failed, or 0 if none has."""
        self.first_error: ClientError | None = None
        self.only_rejections = True
        """Whether all failures so far were rejections of single records, so that others can
        succeed.
        """
        self.stop: Callable[[], None] | None = None
        """A callback that stops the reading of input. It is called at most once."""
        self._stored = 0
        self._ranges: dict[int, tuple[int, int, int]] = {}
        """The record count, first offset and last offset of each partition."""
        self._lines: list[str] = []
        self._reader_gone = False
        self.delivery = self._deliveries()

    def _deliveries(self) -> Callable[[int], Delivery]:
        """Return a factory that makes the delivery callback for a line number.

        The callback is a callable int, because creating a closure per record would cost a third as
        much as sending it.
        """
        failed, printed = self._add_failure, self._add_printed
        prints = self._each or self._output is Output.JSON

        class Line(int):
            __slots__ = ()

            def __call__(self, metadata: RecordMetadata | None, error: ClientError | None) -> None:
                if error is not None:
                    failed(self, error)
                if prints:
                    printed(self, metadata, error)

        return Line

    def _add_failure(self, line: int, error: ClientError) -> None:
        from streamlog.client import RecordRejected

        self.failed += 1
        if not self.first_line or line < self.first_line:
            self.first_line, self.first_error = line, error
        if self.only_rejections and not isinstance(error, RecordRejected):
            self.only_rejections = False
            self.stop_now()

    def stop_now(self) -> None:
        """Stop reading input, because further records would be lost or are not wanted."""
        stop, self.stop = self.stop, None
        if stop is not None:
            stop()

    def _add_printed(
        self, number: int, metadata: RecordMetadata | None, error: ClientError | None
    ) -> None:
        if metadata is not None:
            self._stored += 1
            offset = metadata.offset
            records, first, last = self._ranges.get(metadata.partition, (0, offset, offset))
            first, last = (min(first, offset) if first >= 0 else offset), max(last, offset)
            self._ranges[metadata.partition] = (records + 1, first, last)
        if self._each:
            if not self._lines:
                # Many acknowledgements arrive together, and are written together.
                asyncio.get_running_loop().call_soon(self._print)
            self._lines.append(self._line(number, metadata, error))

    def _line(self, number: int, metadata: RecordMetadata | None, error: ClientError | None) -> str:
        if self._output is Output.JSON:
            content: dict[str, Any] = {"record": number, "topic": self._topic}
            if metadata is not None:
                content |= {
                    "partition": metadata.partition,
                    "offset": metadata.offset,
                    "timestamp_ms": metadata.timestamp_ms,
                }
            else:
                content["error"] = str(error)
            return json.dumps(content) + "\n"
        if metadata is None:
            return f"record {number}: not acknowledged: {error}\n"
        return f"record {number}: {self._topic}/{metadata.partition} offset {metadata.offset}\n"

    def _print(self) -> None:
        lines, self._lines = self._lines, []
        if self._reader_gone:
            return
        try:
            sys.stdout.write("".join(lines))
            sys.stdout.flush()
        except BrokenPipeError:
            self._reader_gone = True  # This runs in the event loop, so `check` raises the error.

    def check(self) -> None:
        """Print pending lines, and raise BrokenPipeError if the output has been closed."""
        if self._lines:
            self._print()
        if self._reader_gone:
            raise BrokenPipeError

    def finish(self, size_bytes: int, seconds: float) -> None:
        """Print the summary after the last acknowledgement. Raises BrokenPipeError."""
        self.check()
        if self._each or self._output is not Output.JSON:
            return
        content = {
            "topic": self._topic,
            "records": self._stored,
            "failed": self.failed,
            "bytes": size_bytes,
            "seconds": round(seconds, 3),
            "partitions": [
                {
                    "partition": partition,
                    "records": records,
                    "first_offset": first,
                    "last_offset": last,
                }
                for partition, (records, first, last) in sorted(self._ranges.items())
            ],
        }
        sys.stdout.write(json.dumps(content) + "\n")
