"""What people save and programs send, as lines."""

from __future__ import annotations

import codecs
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.record_formats.input_lines import BLANK_LINES_MAX, LINE_BYTES_MAX, LineSplitter

TEXT = "key:välue\nb:2\n"
LINES = ["key:välue".encode(), b"b:2"]


def split(data: bytes, size: int = 1_000_000, **how: Any) -> tuple[list[bytes], list[str], str]:
    """Lines, notes, and what is wrong with the line after them; read in blocks of so many bytes."""
    notes: list[str] = []
    splitter = LineSplitter(notes.append, **how)
    lines: list[bytes] = []
    for start in range(0, len(data), size):
        lines += splitter.feed(data[start : start + size])
        if splitter.error:
            return lines, notes, splitter.error
    lines += splitter.feed(b"")
    return lines, notes, splitter.error


@pytest.mark.parametrize("size", [1, 2, 3, 1_000])
@pytest.mark.parametrize(
    ("data", "encoding"),
    [
        (TEXT.encode(), None),
        (TEXT.encode("utf-8-sig"), None),
        (TEXT.encode("utf-8-sig"), "windows-1252"),  # the mark knows better
        (codecs.BOM_UTF16_LE + TEXT.encode("utf-16-le"), None),
        (codecs.BOM_UTF16_BE + TEXT.encode("utf-16-be"), None),
        (codecs.BOM_UTF32_LE + TEXT.encode("utf-32-le"), None),
        (TEXT.encode("utf-16-le"), "utf-16"),
        (TEXT.encode("utf-16-be"), "utf-16"),
        (TEXT.encode("windows-1252"), "windows-1252"),
        (TEXT.encode("utf-7"), "utf-7"),
        (TEXT.replace("\n", "\r\n").encode("utf-16"), None),
        (TEXT.replace("\n", "\r\n").encode(), None),
        (TEXT.removesuffix("\n").encode(), None),
    ],
)
def test_however_it_was_saved(data: bytes, encoding: str | None, size: int) -> None:
    """The lines are those of the clean file, in UTF-8, wherever a block ends."""
    assert split(data, size, encoding=encoding) == (LINES, [], "")


@pytest.mark.parametrize(
    ("data", "how", "lines", "words"),
    [
        (TEXT.encode("utf-16-le"), {}, [], "--encoding utf-16 reads it"),
        (TEXT.encode("utf-16-be"), {}, [], "--encoding utf-16 reads it"),
        (
            b"a\nb\n\x81\nc\n",
            {"encoding": "cp1252"},
            [b"a", b"b"],
            "its byte 0x81 is not valid in cp1252",
        ),
        (b"a\n\n\xff\n", {"encoding": "utf-8"}, [b"a", b""], "its byte 0xff is not valid in utf-8"),
        ("a\nb".encode("utf-16") + b"\n", {}, [b"a"], "its byte 0x0a is not valid in utf-16-le"),
        (b"a\rb\rc\r", {}, [], r"as old Macs wrote them: tr '\r' '\n'"),
        (b"a\n" + bytes(LINE_BYTES_MAX + 1), {}, [b"a"], "it is longer than 67108864 bytes"),
    ],
)
def test_what_is_no_line(data: bytes, how: dict[str, Any], lines: list[bytes], words: str) -> None:
    """Those before it are whole, and the way out is named."""
    found, notes, error = split(data, 1_000_000, **how)
    assert (found, notes) == (lines, [])
    assert words in error


@pytest.mark.parametrize(
    ("data", "how", "lines", "note"),
    [
        (b"a\nb\xe9\n\xe8\n", {}, [b"a", b"b\xe9", b"\xe8"], "line 2 is not UTF-8"),
        (b"a\nscan\r\nb\r\n", {}, [b"a", b"scan\r", b"b\r"], r"line 2 ends with \r\n"),
        (b"a\r\nb\nc\r\n", {}, [b"a", b"b", b"c"], ""),
        (b"a\r\r\nb\r\n", {}, [b"a\r", b"b"], ""),
        (b"scan\r\n", {"windows": False}, [b"scan\r"], r"line 1 ends with \r\n"),
        (b"a\nscan\r\n", {"windows": True}, [b"a", b"scan"], ""),
        (b"a\n\nb\n\n\n", {}, [b"a", b"", b"b"], "the trailing blank lines"),
        (b"a\r\n\r\n", {}, [b"a"], "the trailing blank lines"),
        (b"a\n \nb\n \t\n", {}, [b"a", b" ", b"b"], "the trailing blank lines"),
        (b"a\n\n", {"windows": False}, [b"a", b""], ""),
        (b"\n", {}, [b""], ""),
        (b"\n\na", {}, [b"", b"", b"a"], ""),
        (b"", {}, [], ""),
        (b"scan\r", {}, [b"scan"], ""),
        (b"scan\r", {"windows": False}, [b"scan\r"], r"line 1 ends with"),
        (b"\x08\ra", {}, [b"\x08\ra"], ""),
        (b"\xef\xbb\xbfa\xff\r\n\n\n", {"raw": True}, [b"\xef\xbb\xbfa\xff\r", b"", b""], ""),
        (b"a\rb", {"raw": True}, [b"a\rb"], ""),
        (b"a\0b\0", {"raw": True}, [b"a\0b\0"], ""),
    ],
)
def test_what_may_be_meant_otherwise(
    data: bytes, how: dict[str, Any], lines: list[bytes], note: str
) -> None:
    """Is stored in the way that loses nothing, and told, once."""
    for size in (1, 1_000):
        found, notes, error = split(data, size, **how)
        assert (found, error) == (lines, "")
        assert len(notes) == bool(note)
        assert note in "".join(notes)


@given(data=st.binary(max_size=50), sizes=st.integers(1, 50))
def test_raw_lines_are_exact(data: bytes, sizes: int) -> None:
    """Whatever the bytes: joined by newlines they are the input."""
    lines, notes, error = split(data, sizes, raw=True)
    assert (notes, error) == ([], "")
    assert b"\n".join(lines) == data.removesuffix(b"\n")


def test_blank_lines_without_end() -> None:
    """Are not all kept back: a program that sends nothing else does not fill the memory."""
    lines, _, _ = split(b"a" + b"\n" * (3 * BLANK_LINES_MAX))
    assert len(lines) == 2 * BLANK_LINES_MAX


def test_encodings_that_nobody_knows() -> None:
    """Codecs that are no encodings of text among them."""
    for encoding in ("utf9", "rot13", "zlib", "idna", "undefined", ""):
        with pytest.raises(CommandFailed, match="known are utf-8, utf-16, windows-1252") as caught:
            split(b"", encoding=encoding)
        assert caught.value.exit_code == EXIT_USAGE
