"""Prints where each produced record was stored, or why it failed."""

from __future__ import annotations

import asyncio
import json
import sys
from typing import TYPE_CHECKING, Any

from streamlog.cli.output import OutputFormat, echo

if TYPE_CHECKING:
    from streamlog.client import ClientError, RecordMetadata


class ProduceReport:
    """Prints the results of `streamlog produce`: one line per record, or a JSON summary at the end."""

    def __init__(self, topic: str, output: OutputFormat, *, each: bool) -> None:
        self._topic = topic
        self._output = output
        self._prints_each_record = each
        self.needs_record_results = each or output is OutputFormat.JSON
        self._stored_count = self._failed_count = 0
        self._offset_ranges_by_partition: dict[int, tuple[int, int, int]] = {}
        """The record count, first offset and last offset of each partition."""
        self._pending_lines: list[str] = []
        self._is_output_closed = False

    def add(self, number: int, metadata: RecordMetadata | None, error: ClientError | None) -> None:
        """Count one produced record as stored or failed, and print its result if `--report` is set.

        `number` is the record's position in the input. The offset in `metadata` is -1 if the record was
        stored but its offset is no longer known.
        """
        if metadata is None:
            self._failed_count += 1
        else:
            self._stored_count += 1
            offset = metadata.offset
            record_count, first_offset, last_offset = self._offset_ranges_by_partition.get(
                metadata.partition, (0, offset, offset)
            )
            first_offset = min(first_offset, offset) if first_offset >= 0 else offset
            last_offset = max(last_offset, offset)
            self._offset_ranges_by_partition[metadata.partition] = (
                record_count + 1,
                first_offset,
                last_offset,
            )
        if self._prints_each_record:
            if not self._pending_lines:
                # Many acknowledgements arrive together, and are written together.
                asyncio.get_running_loop().call_soon(self._print_pending_lines)
            self._pending_lines.append(self._format_result(number, metadata, error))

    def _format_result(
        self, record_number: int, metadata: RecordMetadata | None, error: ClientError | None
    ) -> str:
        if self._output is OutputFormat.JSON:
            json_result: dict[str, Any] = {"record": record_number, "topic": self._topic}
            if metadata is not None:
                json_result |= {
                    "partition": metadata.partition,
                    "offset": metadata.offset,
                    "timestamp_ms": metadata.timestamp_ms,
                }
            else:
                json_result["error"] = str(error)
            return json.dumps(json_result) + "\n"
        if metadata is None:
            return f"record {record_number}: not acknowledged: {error}\n"
        return (
            f"record {record_number}: {self._topic}/{metadata.partition} offset {metadata.offset}\n"
        )

    def _print_pending_lines(self) -> None:
        lines = self._pending_lines
        self._pending_lines = []
        if self._is_output_closed:
            return
        try:
            sys.stdout.write("".join(lines))
            sys.stdout.flush()
        except BrokenPipeError:
            self._is_output_closed = (
                True  # This runs in the event loop, so `check` raises the error.
            )

    def check(self) -> None:
        """Print the buffered per-record results. Raises BrokenPipeError if standard output is closed."""
        if self._pending_lines:
            self._print_pending_lines()
        if self._is_output_closed:
            raise BrokenPipeError

    def waiting(self) -> None:
        """Tell the user after Ctrl-C that the command is still waiting for acknowledgements."""
        echo("waiting for the sent records to be stored; Ctrl-C gives up", err=True)

    def finish(self, size_bytes: int, seconds: float) -> None:
        """Print the summary after the last acknowledgement. Raises BrokenPipeError."""
        self.check()
        if self._prints_each_record or self._output is not OutputFormat.JSON:
            return
        json_summary = {
            "topic": self._topic,
            "records": self._stored_count,
            "failed": self._failed_count,
            "bytes": size_bytes,
            "seconds": round(seconds, 3),
            "partitions": [
                {
                    "partition": partition,
                    "records": record_count,
                    "first_offset": first_offset,
                    "last_offset": last_offset,
                }
                for partition, (record_count, first_offset, last_offset) in sorted(
                    self._offset_ranges_by_partition.items()
                )
            ],
        }
        sys.stdout.write(json.dumps(json_summary) + "\n")
