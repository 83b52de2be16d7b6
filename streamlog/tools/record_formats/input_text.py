"""Converts input from any encoding to UTF-8, block by block.

A byte-order mark overrides the encoding that the user named, and is removed. Without a mark and an
encoding the bytes stay unchanged, which is right for UTF-8 and for binary data.
"""

from __future__ import annotations

import codecs
from typing import Final

from streamlog.files.small_files import ENCODING_PROBE_BYTES, detect_encoding
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

_UNDECODABLE_BYTE_SURROGATE_BASE: Final = 0xDC00
"""The first of the lone surrogates that stand for undecodable bytes. No text contains them."""


def _mark_undecodable_byte(error: UnicodeError) -> tuple[str, int]:
    assert isinstance(error, UnicodeDecodeError)
    return chr(_UNDECODABLE_BYTE_SURROGATE_BASE + error.object[error.start]), error.end


codecs.register_error("streamlog.mark", _mark_undecodable_byte)


class Utf8Converter:
    """Converts blocks of input to UTF-8.

    Invariant: once `error` is set, `feed` returns nothing more.
    """

    def __init__(self, encoding: str | None = None) -> None:
        """Create a converter for the given encoding, if any. Raises CommandFailed if it is unknown."""
        self._encoding = encoding
        self._first_bytes: bytes | None = b""
        """The input's first bytes, buffered until they show whether there is a byte-order mark.

        It is None once that is known.
        """
        self._decoder: codecs.IncrementalDecoder | None = None
        self.error = ""
        """The reason why the input after the last returned text cannot be converted."""
        if encoding is not None:
            try:
                newline = "\n".encode(encoding)
                is_supported = _new_decoder(encoding).decode(newline, True) == "\n"
            except (LookupError, UnicodeError):
                is_supported = False
            if not is_supported:
                raise CommandFailed(
                    f"--encoding {encoding!r} is unknown; known are utf-8, utf-16, windows-1252,"
                    " iso-8859-15, shift_jis, gb18030 and the others of Python's codecs",
                    EXIT_USAGE,
                )

    def feed(self, block: bytes) -> bytes:
        """Convert the next block of input to UTF-8. An empty block ends the input."""
        if self._first_bytes is not None:
            head = self._first_bytes + block
            if block and len(head) < ENCODING_PROBE_BYTES and _may_begin_with_bom(head):
                self._first_bytes = head
                return b""
            self._first_bytes = None
            head = self._choose_decoder(head)
            if self._decoder is None or self.error:
                return b"" if self.error else head
            return self._convert(head, final=not block)
        if self.error:
            return b""
        return block if self._decoder is None else self._convert(block, final=not block)

    def _choose_decoder(self, head: bytes) -> bytes:
        """Detect the encoding from the input's first bytes, and return them without a byte-order mark."""
        encoding = self._encoding
        detected_encoding, bom_length_bytes = detect_encoding(head)
        if bom_length_bytes:
            head = head[bom_length_bytes:]
            encoding = None if detected_encoding == "utf-8" else detected_encoding
        elif detected_encoding is not None and encoding is None:
            self.error = (
                "it looks like UTF-16 without a byte-order mark: --encoding utf-16 reads it,"
                " --raw stores the bytes as they are"
            )
        elif encoding is not None and codecs.lookup(encoding).name in {"utf-16", "utf-32"}:
            encoding = (
                detected_encoding or f"{codecs.lookup(encoding).name}-le"
            )  # Windows writes little-endian.
        if encoding is not None:
            self._encoding = encoding
            self._decoder = _new_decoder(encoding)
        return head

    def _convert(self, block: bytes, *, final: bool) -> bytes:
        assert self._decoder is not None
        text = self._decoder.decode(block, final)
        try:
            return text.encode()
        except UnicodeEncodeError as error:
            self.error = (
                f"its byte 0x{ord(text[error.start]) - _UNDECODABLE_BYTE_SURROGATE_BASE:02x} is not valid in {self._encoding}:"
                " --encoding names another one, --raw stores the bytes as they are"
            )
            return text[: error.start].encode()


def _new_decoder(encoding: str) -> codecs.IncrementalDecoder:
    return codecs.getincrementaldecoder(encoding)("streamlog.mark")


def _may_begin_with_bom(head: bytes) -> bool:
    return b"\0" in head or any(
        byte_order_mark.startswith(head)
        for byte_order_mark in (codecs.BOM_UTF8, codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)
    )
