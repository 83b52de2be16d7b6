"""Input as people save it, in whatever encoding, made UTF-8 block by block.

A byte-order mark says how a file is written, and is no part of its text: it goes before what the
user named. Without both the bytes stay as they are, which is right for UTF-8 and for whatever else a
program sends.
"""

from __future__ import annotations

import codecs
from typing import Final

from streamlog.files.small_files import HEAD_BYTES, detect_encoding
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

_MARKER: Final = 0xDC00
"""Half a surrogate pair, which no text holds: stands for a byte that can not be decoded."""


def _mark(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError)
    return chr(_MARKER + error.object[error.start]), error.end


codecs.register_error("streamlog.mark", _mark)


class Utf8Blocks:
    """Makes blocks of the input UTF-8.

    Invariant: after an `error` nothing more comes.
    """

    def __init__(self, encoding: str | None = None) -> None:
        """`encoding`: None: by the mark, else as it is. Raises CommandFailed."""
        self._encoding = encoding
        self._head: bytes | None = b""
        """The first bytes, until they are enough."""
        self._decoder: codecs.IncrementalDecoder | None = None
        self.error = ""
        """What is wrong with what follows the last block."""
        if encoding is not None:
            try:
                newline = "\n".encode(encoding)
                known = _decoder(encoding).decode(newline, True) == "\n"
            except (LookupError, UnicodeError):
                known = False
            if not known:
                raise CommandFailed(
                    f"--encoding {encoding!r} is unknown; known are utf-8, utf-16, windows-1252,"
                    " iso-8859-15, shift_jis, gb18030 and the others of Python's codecs",
                    EXIT_USAGE,
                )

    def feed(self, block: bytes) -> bytes:
        """The next part of the text; an empty block ends the input."""
        if self._head is not None:
            head = self._head + block
            if block and len(head) < HEAD_BYTES and _may_be_marked(head):
                self._head = head
                return b""
            self._head = None
            head = self._begin(head)
            if self._decoder is None or self.error:
                return b"" if self.error else head
            return self._decoded(head, final=not block)
        if self.error:
            return b""
        return block if self._decoder is None else self._decoded(block, final=not block)

    def _begin(self, head: bytes) -> bytes:
        """Choose the decoder; returns what follows the mark."""
        encoding = self._encoding
        wide, mark_bytes = detect_encoding(head)
        if mark_bytes:
            head, encoding = head[mark_bytes:], None if wide == "utf-8" else wide
        elif wide is not None and encoding is None:
            self.error = (
                "it looks like UTF-16 without a byte-order mark: --encoding utf-16 reads it,"
                " --raw stores the bytes as they are"
            )
        elif encoding is not None and codecs.lookup(encoding).name in {"utf-16", "utf-32"}:
            encoding = wide or f"{codecs.lookup(encoding).name}-le"  # what Windows writes
        if encoding is not None:
            self._encoding = encoding
            self._decoder = _decoder(encoding)
        return head

    def _decoded(self, block: bytes, *, final: bool) -> bytes:
        assert self._decoder is not None
        text = self._decoder.decode(block, final)
        try:
            return text.encode()
        except UnicodeEncodeError as error:
            self.error = (
                f"its byte 0x{ord(text[error.start]) - _MARKER:02x} is no {self._encoding}:"
                " --encoding names another one, --raw stores the bytes as they are"
            )
            return text[: error.start].encode()


def _decoder(encoding: str) -> codecs.IncrementalDecoder:
    return codecs.getincrementaldecoder(encoding)("streamlog.mark")


def _may_be_marked(head: bytes) -> bool:
    return b"\0" in head or any(
        mark.startswith(head)
        for mark in (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
    )
