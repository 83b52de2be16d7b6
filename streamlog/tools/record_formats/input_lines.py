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
from streamlog.tools.record_formats.input_text import Utf8Blocks
from streamlog.tools.record_formats.parser import LineUnreadable

BLOCK_BYTES: Final = 256 * 1024
BLOCKS_AHEAD: Final = 4
"""The most blocks that are read ahead of their processing."""
LINE_BYTES_MAX: Final = 64 * 1024 * 1024
"""The longest line. No batch could hold a longer one, so it ends the command before memory fills."""
BLANK_LINES_MAX: Final = 100_000
"""The most blank lines that are held back until it is known whether the input ends with them."""
_CONTROLS: Final = re.compile(rb"[\x00-\x08\x0b\x0c\x0e-\x1f]")
"""Matches the control characters that do not occur in text."""


def open_input(file: Path | None) -> int:
    """Return the descriptor to read, which is standard input for None and "-". Raises
    CommandFailed.
    """
    if file is None or str(file) == "-":
        return sys.stdin.fileno()
    try:
        if file.is_dir():
            raise CommandFailed(f"{file} is a directory", EXIT_USAGE)
        return os.open(file, os.O_RDONLY)
    except OSError as error:
        raise CommandFailed(f"cannot read {file}: {error.strerror}", EXIT_USAGE) from error


class Input(ABC):
    """Splits blocks of input into items, such as lines. Each item gives at most one record.

    Items are numbered from 1.
    """

    unit = "line"
    """The word for an item in messages, and in the option `--from-UNIT` that resumes at an item."""
    error = ""
    """Why the input cannot be read beyond the last returned item, or ""."""

    @abstractmethod
    def feed(self, block: bytes) -> list[bytes]:
        """Return the items that are complete now. An empty block ends the input."""

    def place(self, number: int) -> str:
        """Describe where an item is, such as "line 7". It is from the last `feed`, or the next one."""
        return f"{self.unit} {number}"


class LineSplitter(Input):
    """Splits blocks into whole lines, without their line endings.

    Invariant: the lines are the same wherever the blocks end.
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
            note: Called with a remark about lines that may not be stored as the user meant.
            encoding: As `Utf8Blocks` takes it.
            windows: Whether lines end with CR LF. With None, the first line decides. With False,
                each newline ends a line, and blank lines are kept.
            raw: Whether to take the bytes as they are. It implies that `windows` is False.
        """
        self._note = note
        self._text = None if raw else Utf8Blocks(encoding)
        self._checks_text = encoding is None and not raw
        self._checks_ends = not raw
        self._windows = False if raw else windows
        self._drops_blanks = self._windows is not False
        self._has_text = False
        """Whether a line that is not blank has arrived."""
        self._blanks: list[bytes] = []
        """The blank lines that are held back."""
        self._rest: list[bytes] = []
        self._rest_bytes = 0
        self._number = 0
        """The number of lines that were split off."""

    def feed(self, block: bytes) -> list[bytes]:
        """Return the lines that are complete now. An empty block ends the input."""
        data = block if self._text is None else self._text.feed(block)
        *lines, last = data.split(b"\n")
        if lines:
            lines[0] = b"".join([*self._rest, lines[0]])
            self._rest, self._rest_bytes = [], 0
        self._rest.append(last)
        self._rest_bytes += len(last)
        if self._text is not None and self._text.error:
            self.error = self._text.error
        elif self._rest_bytes > LINE_BYTES_MAX:
            self.error = f"it is longer than {LINE_BYTES_MAX} bytes"
        elif not block:
            lines += self._tail(alone=not self._number and not lines)
        if lines:
            lines = self._without_ends(lines)
            self._number += len(lines)
        return self._without_blanks(lines, final=not block) if self._drops_blanks else lines

    def _tail(self, *, alone: bool) -> list[bytes]:
        """Return the text after the last newline. `alone` means that the input has no newline."""
        tail = b"".join(self._rest)
        if alone and self._windows is not False:
            if b"\r" in tail.rstrip(b"\r") and not _CONTROLS.search(tail):
                self.error = (
                    "the input has carriage returns for line ends, as old Macs wrote them:"
                    r" tr '\r' '\n' < FILE | streamlog produce ... reads it, --raw makes it one record"
                )
                return []
            tail = tail.removesuffix(b"\r")
        return [tail] if tail else []

    def _without_ends(self, lines: list[bytes]) -> list[bytes]:
        if self._windows is None:
            self._windows = lines[0].endswith(b"\r")
        if self._windows:
            lines = [line.removesuffix(b"\r") for line in lines]
        if self._checks_ends or self._checks_text:
            self._check(lines, b"\n".join(lines))
        return lines

    def _check(self, lines: list[bytes], joined: bytes) -> None:
        """Report the first line that may not be stored as the user meant."""
        if self._checks_ends and not self._windows and b"\r" in joined:
            ends = (index for index, line in enumerate(lines) if line.endswith(b"\r"))
            if (index := next(ends, None)) is not None:
                self._checks_ends = False
                self._note(
                    rf"line {self._number + index + 1} ends with \r\n, and its \r is stored with it;"
                    r" a format such as -f '%v\r\n', leaves it out, and --raw hides this note"
                )
        if self._checks_text and not joined.isascii():
            try:
                joined.decode()
            except UnicodeDecodeError as error:
                self._checks_text = False
                number = self._number + joined.count(b"\n", 0, error.start) + 1
                self._note(
                    f"line {number} is not UTF-8, and is stored as it is: --encoding windows-1252, or"
                    " the file's real encoding, converts it, and --raw hides this note"
                )

    def _without_blanks(self, lines: list[bytes], *, final: bool) -> list[bytes]:
        """Hold back the blank lines after text until more text follows."""
        lines = self._blanks + lines
        end = len(lines)
        self._has_text = self._has_text or any(map(bytes.strip, lines))
        if self._has_text and not self.error:
            while end and not lines[end - 1].strip() and len(lines) - end < BLANK_LINES_MAX:
                end -= 1
        self._blanks = lines[end:]
        if final and self._blanks:
            self._note("skipped the trailing blank lines; use --raw to store them")
        return lines[:end]


async def read_lines(descriptor: int, splitter: Input) -> AsyncIterator[list[bytes]]:
    """Yield whole items as they arrive. Raises LineUnreadable for the item after the last one.

    A thread reads, because not every kind of descriptor can be polled. It is a daemon thread and
    uses the bare descriptor, so that Ctrl-C waits neither for a terminal nor for a lock of `sys`.
    """
    loop = asyncio.get_running_loop()
    blocks: asyncio.Queue[bytes | OSError] = asyncio.Queue()
    room = threading.Semaphore(BLOCKS_AHEAD)

    def read() -> None:
        block: bytes | OSError = b"more"
        while block and not isinstance(block, OSError):
            room.acquire()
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
        room.release()
        if lines := splitter.feed(block):
            yield lines
        if splitter.error:
            raise LineUnreadable(splitter.error)
