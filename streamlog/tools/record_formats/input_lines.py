"""Reads the lines of standard input or of a file as they arrive.

A newline ends a line. If the first line ends with a carriage return and a newline, as on Windows,
that carriage return is removed from all lines. Otherwise a carriage return belongs to its line.
Trailing blank lines are skipped. These rules suit files that people save. Raw input, and input
whose template needs exact bytes, is taken as it is.
"""

from __future__ import annotations

import asyncio
import os
import re
import sys
import threading
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from typing import Final

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.record_formats.input_text import Utf8Converter
from streamlog.tools.record_formats.parser import LineUnreadable

BLOCK_BYTES: Final = 256 * 1024
READ_AHEAD_BLOCKS_MAX: Final = 4
"""The most blocks that are read ahead of their processing."""
LINE_BYTES_MAX: Final = 64 * 1024 * 1024
"""The longest allowed input line, in bytes.

No batch could hold a longer line, so the command fails on one before it fills the memory.
"""
BLANK_LINES_MAX: Final = 100_000
"""The most blank lines that are held back until it is known whether the input ends with them."""
_CONTROL_CHARACTERS: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]")
"""Matches the control characters that do not occur in text."""


def open_input(file: Path | None) -> int:
    """Open the input file, and return its descriptor. None and "-" mean standard input.

    Raises CommandFailed.
    """
    if file is None or str(file) == "-":
        return sys.stdin.fileno()
    try:
        if file.is_dir():
            raise CommandFailed(f"{file} is a directory", EXIT_USAGE)
        return os.open(file, os.O_RDONLY)
    except OSError as error:
        raise CommandFailed(f"cannot read {file}: {error.strerror}", EXIT_USAGE) from error


class InputSplitter(ABC):
    """Splits blocks of input into items, such as lines. Each item gives at most one record.

    Items are numbered from 1.
    """

    unit = "line"
    """The word for an item in messages, and in the option `--from-UNIT` that resumes at an item."""
    error = ""
    """Why the input cannot be read beyond the last returned item, or ""."""

    @abstractmethod
    def feed(self, block: bytes) -> list[bytes]:
        """Add a block of input, and return the items, such as lines, that it completes.

        An empty block ends the input.
        """

    def place(self, number: int) -> str:
        """Return the location of the item with this number for an error message, such as "line 7".

        The item must be one that the last `feed` returned, or the one that follows them.
        """
        return f"{self.unit} {number}"


class LineSplitter(InputSplitter):
    """Splits blocks of input bytes into whole lines, without their line endings.

    Invariant: the lines do not depend on where one block ends and the next begins.
    """

    def __init__(
        self,
        note: Callable[[str], None],
        *,
        encoding: str | None = None,
        windows: bool | None = None,
        raw: bool = False,
    ) -> None:
        """Choose how lines are read. Raises CommandFailed for an unknown encoding.

        Args:
            note: Called with a warning about lines that may not be stored as the user meant.
            encoding: The input's character encoding. Without one, only a byte-order mark converts it.
            windows: Whether lines end with CR LF. With None, the first line decides. With False,
                each newline ends a line, and blank lines are kept.
            raw: Whether to leave the bytes unconverted. It implies that `windows` is False.
        """
        self._notify_user = note
        self._utf8_converter = None if raw else Utf8Converter(encoding)
        self._checks_utf8 = encoding is None and not raw
        self._checks_line_endings = not raw
        self._uses_crlf = False if raw else windows
        self._drops_blanks = self._uses_crlf is not False
        self._has_text = False
        """Whether a line that is not blank has arrived."""
        self._pending_blank_lines: list[bytes] = []
        """The blank lines at the end of the input so far, which are returned only if more text follows."""
        self._partial_line: list[bytes] = []
        self._partial_line_bytes = 0
        self._line_count = 0
        """The number of lines that were split off."""

    def feed(self, block: bytes) -> list[bytes]:
        """Add a block of input, and return the lines that it completes. An empty block ends the input."""
        data = block if self._utf8_converter is None else self._utf8_converter.feed(block)
        *lines, partial_line = data.split(b"\n")
        if lines:
            lines[0] = b"".join([*self._partial_line, lines[0]])
            self._partial_line = []
            self._partial_line_bytes = 0
        self._partial_line.append(partial_line)
        self._partial_line_bytes += len(partial_line)
        if self._utf8_converter is not None and self._utf8_converter.error:
            self.error = self._utf8_converter.error
        elif self._partial_line_bytes > LINE_BYTES_MAX:
            self.error = f"it is longer than {LINE_BYTES_MAX} bytes"
        elif not block:
            lines += self._unterminated_line(alone=not self._line_count and not lines)
        if lines:
            lines = self._strip_line_endings(lines)
            self._line_count += len(lines)
        return self._defer_trailing_blanks(lines, final=not block) if self._drops_blanks else lines

    def _unterminated_line(self, *, alone: bool) -> list[bytes]:
        """Return the text after the last newline. `alone` means that the input has no newline."""
        tail = b"".join(self._partial_line)
        if alone and self._uses_crlf is not False:
            if b"\r" in tail.rstrip(b"\r") and not _CONTROL_CHARACTERS.search(tail):
                self.error = (
                    "the input has carriage returns for line ends, as old Macs wrote them:"
                    r" tr '\r' '\n' < FILE | streamlog produce ... reads it, --raw makes it one record"
                )
                return []
            tail = tail.removesuffix(b"\r")
        return [tail] if tail else []

    def _strip_line_endings(self, lines: list[bytes]) -> list[bytes]:
        if self._uses_crlf is None:
            self._uses_crlf = lines[0].endswith(b"\r")
        if self._uses_crlf:
            lines = [line.removesuffix(b"\r") for line in lines]
        if self._checks_line_endings or self._checks_utf8:
            self._warn_of_suspicious_lines(lines, b"\n".join(lines))
        return lines

    def _warn_of_suspicious_lines(self, lines: list[bytes], joined_lines: bytes) -> None:
        """Warn about the first line that keeps a carriage return, and the first that is not UTF-8."""
        if self._checks_line_endings and not self._uses_crlf and b"\r" in joined_lines:
            crlf_indexes = (index for index, line in enumerate(lines) if line.endswith(b"\r"))
            if (index := next(crlf_indexes, None)) is not None:
                self._checks_line_endings = False
                self._notify_user(
                    rf"line {self._line_count + index + 1} ends with \r\n, and its \r is stored with it;"
                    r" a format such as -f '%v\r\n', leaves it out, and --raw hides this note"
                )
        if self._checks_utf8 and not joined_lines.isascii():
            try:
                joined_lines.decode()
            except UnicodeDecodeError as error:
                self._checks_utf8 = False
                line_number = self._line_count + joined_lines.count(b"\n", 0, error.start) + 1
                self._notify_user(
                    f"line {line_number} is not UTF-8, and is stored as it is: --encoding windows-1252, or"
                    " the file's real encoding, converts it, and --raw hides this note"
                )

    def _defer_trailing_blanks(self, lines: list[bytes], *, final: bool) -> list[bytes]:
        """Return the lines without trailing blank ones, which are kept back until more text follows.

        Blank lines at the end of the input are therefore dropped.
        """
        lines = self._pending_blank_lines + lines
        end = len(lines)
        self._has_text = self._has_text or any(map(bytes.strip, lines))
        if self._has_text and not self.error:
            while end and not lines[end - 1].strip() and len(lines) - end < BLANK_LINES_MAX:
                end -= 1
        self._pending_blank_lines = lines[end:]
        if final and self._pending_blank_lines:
            self._notify_user("skipped the trailing blank lines; use --raw to store them")
        return lines[:end]


async def read_lines(descriptor: int, splitter: InputSplitter) -> AsyncIterator[list[bytes]]:
    """Read a file descriptor, and yield lists of the lines or other items that `splitter` finds.

    Raises LineUnreadable if the input after the yielded items cannot be read. A thread does the
    reading, because not every kind of descriptor can be polled. It is a daemon thread and uses the bare
    descriptor, so that Ctrl-C waits neither for a terminal nor for the lock of `sys.stdin`.
    """
    loop = asyncio.get_running_loop()
    blocks: asyncio.Queue[bytes | OSError] = asyncio.Queue()
    free_slots = threading.Semaphore(READ_AHEAD_BLOCKS_MAX)

    def read() -> None:
        block: bytes | OSError = b"more"
        while block and not isinstance(block, OSError):
            free_slots.acquire()
            try:
                block = os.read(descriptor, BLOCK_BYTES)
            except OSError as error:
                block = error
            try:
                loop.call_soon_threadsafe(blocks.put_nowait, block)
            except RuntimeError:
                return  # The loop is closed, because the command ended first.

    threading.Thread(target=read, daemon=True).start()
    block: bytes | OSError = b"more"
    while block:
        block = await blocks.get()
        if isinstance(block, OSError):
            raise LineUnreadable(f"the input cannot be read: {block.strerror}")
        free_slots.release()
        if lines := splitter.feed(block):
            yield lines
        if splitter.error:
            raise LineUnreadable(splitter.error)
