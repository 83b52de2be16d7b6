"""Sends each item of an input as a record."""

from __future__ import annotations

import asyncio
import gc
import os
import signal
from collections import deque
from collections.abc import AsyncIterator, Iterator
from itertools import islice
from typing import Final, Protocol

from streamlog.client import ClientError, NotReady, Producer, RecordMetadata, RecordRejected
from streamlog.client.produce.topic_writer import TopicWriter
from streamlog.model.command_failure import (
    EXIT_CLOSED_PIPE,
    EXIT_INTERRUPTED,
    EXIT_USAGE,
    CommandFailed,
)
from streamlog.model.text import format_count
from streamlog.tools.pacing import Pacer
from streamlog.tools.record_formats.input_lines import InputSplitter
from streamlog.tools.record_formats.parser import LineUnreadable, Parser
from streamlog.tools.records.deliveries import LineDeliveryTracker
from streamlog.tools.reporting import NoteCallback, ProgressMeter

WAITING_NOTE_AFTER_S: Final = 1.0
"""How long the command waits after Ctrl-C before it prints why it has not exited yet."""
BLANK_LINE_NUMBERS_MAX: Final = 1_000_000
"""The most line numbers of blank input lines that `produce` remembers.

Blank lines give no records, so they are subtracted when it counts how many records a resumed run
would store twice.
"""


class ProduceInterrupted(CommandFailed):
    """A signal or a closed pipe ended `streamlog produce`. The message says which records are stored."""


class ProduceReporter(Protocol):
    """The output of `produce`, which shows the user whether and where records were stored."""

    needs_record_results: bool
    """Whether the reporter wants `add` to be called with each record's result, which slows sending."""

    def add(self, number: int, metadata: RecordMetadata | None, error: ClientError | None) -> None:
        """Report where the record of one line was stored, or why it failed."""

    def check(self) -> None:
        """Raise BrokenPipeError if the program that reads the command's output has closed the pipe."""

    def waiting(self) -> None:
        """Tell the user that the command was interrupted, but still waits for acknowledgements."""

    def finish(self, size_bytes: int, seconds: float) -> None:
        """Report the outcome after the last acknowledgement, given the bytes sent and the elapsed time."""


class ProduceRun:
    """One run of `produce`, which sends an input to a topic and accounts for every line.

    Invariant: `progress` counts the records that the producer accepted, in the order of the lines.
    """

    def __init__(
        self,
        producer: Producer,
        writer: TopicWriter,
        splitter: InputSplitter,
        parse: Parser,
        progress: ProgressMeter,
        *,
        separator: bytes | None,
        start: tuple[str, int],
        pacer: Pacer | None,
        report: ProduceReporter,
        note: NoteCallback,
    ) -> None:
        """Prepare to send an input to a topic.

        `separator` is the key separator that every line should have. `start` says where in the input to
        begin, such as ("line", 7) for `--from-line 7`, or ("object", 3) for `--from-object 3`.
        """
        self._producer = producer
        self._writer = writer
        self._input_splitter = splitter
        self._parse = parse
        self._progress = progress
        self._separator = separator
        self._start_option_unit, self._from_line = start
        self._blank_line_numbers: deque[int] = deque(maxlen=BLANK_LINE_NUMBERS_MAX)
        self._pacer = pacer
        self._reporter = report
        self._notify_user = note
        self._delivery_tracker = LineDeliveryTracker(
            report.add if report.needs_record_results else None
        )
        self._last_line_number = 0
        """The number of the last line that was sent or skipped."""
        self._interrupted = False
        self._exit_code = EXIT_INTERRUPTED
        self._stop_waiting = asyncio.Event()
        self._is_input_finished = False
        """Whether the whole input has been read."""

    async def send_all(self, source: AsyncIterator[list[bytes]]) -> None:
        """Send the input until it ends or a signal arrives, and wait for the acknowledgements.

        Raises:
            CommandFailed: A line is not a valid record, or records were not stored.
            ProduceInterrupted: The user sent SIGINT or SIGTERM, or closed the output pipe.
            BrokenPipeError: The output pipe was closed after the input had ended.
            ClientError: The producer failed.
        """
        # Hundreds of thousands of records may await acknowledgement, and none is garbage. Scanning
        # them repeatedly would take a third of the time for a large file.
        gc.freeze()
        gc.set_threshold(50_000, 20, 100)
        # Without a handler, KeyboardInterrupt could be raised anywhere, even inside the producer.
        for signal_number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(
                signal_number, self._on_signal, signal_number
            )
        error_prefix = ""
        is_pipe_closed = False
        try:
            await self._send_input(source)
        except LineUnreadable as error:
            error_prefix = f"{self._input_splitter.place(self._last_line_number + 1)} is not a valid record: {error}; "
        except BrokenPipeError:
            self._interrupted = is_pipe_closed = True
        await self._wait_for_acknowledgements()
        if self._interrupted:
            exit_code = EXIT_CLOSED_PIPE if is_pipe_closed else self._exit_code
            raise ProduceInterrupted(f"interrupted: {self.describe_outcome()}", exit_code)
        self._reporter.finish(self._progress.size_bytes, self._progress.seconds)
        if self._last_line_number < self._from_line - 1 and not error_prefix:
            line_count_text = format_count(self._last_line_number, self._input_splitter.unit)
            error_prefix = f"--from-{self._start_option_unit} {self._from_line}: the input has {line_count_text}; "
        if error_prefix or self._delivery_tracker.failed_count:
            raise CommandFailed(error_prefix + self.describe_outcome())

    async def _send_input(self, source: AsyncIterator[list[bytes]]) -> None:
        """Send lines until the input ends, or until a signal or a failed delivery stops the reading."""
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(None) as read_timeout:
                self._delivery_tracker.stop_input = lambda: read_timeout.reschedule(loop.time())
                async for lines in source:
                    self._check_start_option_fits_input()
                    skipped_count = min(
                        max(0, self._from_line - 1 - self._last_line_number), len(lines)
                    )
                    self._last_line_number += skipped_count
                    await self._send_paced(lines[skipped_count:] if skipped_count else lines)
                    self._reporter.check()
                self._is_input_finished = True
        except TimeoutError:
            pass
        finally:
            self._delivery_tracker.stop_input = None

    def _check_start_option_fits_input(self) -> None:
        if self._from_line > 1 and self._start_option_unit != (unit := self._input_splitter.unit):
            raise CommandFailed(
                f"--from-{self._start_option_unit} does not fit this input, which is counted in {unit}s;"
                f" give --from-{unit}; nothing was stored",
                EXIT_USAGE,
            )

    def _on_signal(self, signal_number: signal.Signals) -> None:
        """Stop reading. On a second signal, also stop waiting for acknowledgements."""
        self._exit_code = 128 + signal_number
        if self._interrupted:
            self._stop_waiting.set()
        self._interrupted = True
        self._delivery_tracker.stop_reading_input()

    async def _wait_for_acknowledgements(self) -> None:
        """Wait until the sent records are acknowledged.

        Raises ProduceInterrupted if a second signal ends the wait, or ClientError.
        """
        flush_and_interrupt_tasks = [
            asyncio.ensure_future(self._producer.flush()),
            asyncio.ensure_future(self._stop_waiting.wait()),
        ]
        is_done = False
        was_notified = False
        while not is_done:
            is_done = bool(
                (
                    await asyncio.wait(
                        flush_and_interrupt_tasks,
                        timeout=WAITING_NOTE_AFTER_S,
                        return_when=asyncio.FIRST_COMPLETED,
                    )
                )[0]
            )
            if self._interrupted and not is_done and not was_notified:
                self._reporter.waiting()
                was_notified = True
        if not flush_and_interrupt_tasks[0].done():
            flush_and_interrupt_tasks[0].cancel()
            sent_count_text = format_count(self._progress.records, "record")
            raise ProduceInterrupted(
                f"gave up after sending {sent_count_text}; the last ones may not be stored",
                self._exit_code,
            )
        flush_and_interrupt_tasks[1].cancel()
        flush_and_interrupt_tasks[0].result()

    def describe_outcome(self) -> str:
        """Describe how many records were stored or failed, and at which line the user can resume.

        Call this only after the producer has been flushed.
        """
        tracker = self._delivery_tracker
        stored_count = self._progress.records - tracker.failed_count
        text = (
            f"{format_count(stored_count, 'record')} {'is' if stored_count == 1 else 'are'} stored"
        )
        if tracker.failed_count:
            text = f"{self._describe_failures()}; {text}"
        resume_line_number = (
            self._last_line_number + 1
            if tracker.has_only_record_rejections
            else tracker.first_failed_line
        )
        if resume_line_number <= self._from_line or (
            self._is_input_finished and tracker.has_only_record_rejections
        ):
            return text
        text += f"; resume with --from-{self._input_splitter.unit} {resume_line_number}"
        blank_count = sum(
            line_number >= resume_line_number for line_number in self._blank_line_numbers
        )
        duplicate_count = (
            0
            if tracker.has_only_record_rejections
            else self._last_line_number
            + 1
            - resume_line_number
            - blank_count
            - tracker.failed_count
        )
        return text + (
            f", which stores {duplicate_count} of them again" if duplicate_count > 0 else ""
        )

    def _describe_failures(self) -> str:
        """Describe how many records failed, and name the line that the user should look at."""
        tracker = self._delivery_tracker
        unit = self._input_splitter.unit
        assert tracker.first_error is not None
        text = f"{format_count(tracker.failed_count, 'record')} not acknowledged"
        if (
            tracker.first_invalid_line is not None
            and "record_index" in tracker.first_error.metadata
        ):
            line, error = tracker.first_invalid_line
            text += f"; {unit} {line}: {error}"
            if tracker.failed_count > 1:
                text += (
                    f"; the other records of its batch were refused with it, from {unit}"
                    f" {tracker.first_failed_line} on"
                )
            return text
        uncertainty_note = ", but perhaps stored" if tracker.first_error.indefinite else ""
        return f"{text}{uncertainty_note}; the first, of {unit} {tracker.first_failed_line}: {tracker.first_error}"

    async def _send_paced(self, lines: list[bytes]) -> None:
        """Send the lines as records, waiting for the rate limit and for room in the producer's buffer.

        If this raises LineUnreadable, `_last_line_number` is the line before the bad one.
        """
        sent_count = 0
        while sent_count < len(lines):
            send_until_index = len(lines)
            if self._pacer is not None:
                await self._pacer.wait_for_turn()
                send_until_index = sent_count + 1
            sent_count += self._send_until_buffer_full(islice(lines, sent_count, send_until_index))
            if sent_count < send_until_index:
                await self._producer.room()

    def _send_until_buffer_full(self, lines: Iterator[bytes]) -> int:
        """Send lines until the producer's buffer is full, and return how many lines were consumed.

        Raises LineUnreadable.
        """
        send = self._writer.send_nowait
        parse = self._parse
        callback_for_line = self._delivery_tracker.callback_for_line
        first_line_number = self._last_line_number + 1
        line_number = self._last_line_number
        blank_count = 0
        size_bytes = 0
        try:
            for line in lines:
                try:
                    record = parse(line)
                except LineUnreadable:
                    if line.strip():
                        raise
                    record = None  # Skip a blank line that cannot be parsed.
                if record is None:
                    line_number += 1
                    blank_count += 1
                    self._blank_line_numbers.append(line_number)
                    continue
                key, value, headers, partition, timestamp_ms = record
                if key is None and self._separator is not None:
                    self._warn_of_missing_key(line, line_number + 1)
                send(
                    value,
                    key,
                    timestamp_ms=timestamp_ms,
                    headers=headers,
                    partition=partition,
                    on_delivery=callback_for_line(line_number + 1),
                )
                line_number += 1
                size_bytes += len(line)
        except NotReady:
            pass  # The caller sends this line again.
        except (ValueError, RecordRejected) as error:
            raise LineUnreadable(str(error)) from None
        finally:
            self._last_line_number = line_number
            self._progress.records += line_number + 1 - first_line_number - blank_count
            self._progress.size_bytes += size_bytes
        return line_number + 1 - first_line_number

    def _warn_of_missing_key(self, line: bytes, line_number: int) -> None:
        """Print a note for the first line that has no key separator, and none for later ones."""
        assert self._separator is not None
        if self._separator in line:
            return  # The line has a separator, and its key is null.
        separator_text = repr(os.fsdecode(self._separator))[1:-1]
        self._separator = None
        self._notify_user(
            f"line {line_number} has no '{separator_text}', so its record has no key; -f "
            f"'%k{separator_text}%v\\n' stops at such lines"
        )
