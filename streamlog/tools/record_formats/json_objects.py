"""Splits a JSON array, or a series of indented objects, into its objects as the input arrives.

Only brackets and strings are tracked here. The JSON parser validates each object later, so the user
can skip an invalid object with `--from-object`.

Invariant: the result does not depend on how the input is divided into blocks, and at most one
unfinished object is held in memory.
"""

from __future__ import annotations

import re
from typing import Final

from streamlog.model.json_problems import hint_for_json_mistake
from streamlog.tools.record_formats.input_lines import LINE_BYTES_MAX

_SPACE: Final = re.compile(rb"[ \t\r\n]*")
_TEXT_BEFORE_NEXT_BRACKET: Final = re.compile(rb'(?:[^"\[\]{}]+|"[^"\\\n]*(?:\\.[^"\\\n]*)*")*')
_STRING_CONTENT: Final = re.compile(rb'[^"\\\n]*(?:\\.[^"\\\n]*)*')
_TRANSITIONS: Final = {
    "outside": {b"[": "opened", b"{": "outside"},
    "opened": {b"{": "after object", b"]": "outside"},
    "after object": {b",": "after comma", b"]": "outside"},
    "after comma": {b"{": "after object", b"]": "outside"},
}
"""For each state between objects: the characters that may follow, and the state after each."""
_EXPECTED_BY_STATE: Final = {
    "outside": "an object or an array of objects",
    "opened": "an object",
    "after object": "a comma or ]",
    "after comma": "an object",
}


class JsonObjectSplitter:
    """Splits a JSON array, or a series of objects, into the text of each object as the input arrives."""

    def __init__(self) -> None:
        self.error = ""
        """Why the input cannot be read beyond the last returned object, or ""."""
        self.lines: list[int] = []
        """The line on which each object of the last `feed` begins."""
        self.line = 1
        """The line on which the unfinished object, or the `error`, begins."""
        self._buffer = bytearray()
        self._state = "outside"
        self._unconsumed_start_index = 0
        """The index in the buffer of the first byte that is not consumed yet, which is on line `line`."""
        self._position = 0
        self._open_bracket_count = 0
        self._in_string = False

    def feed(self, data: bytes, *, final: bool) -> list[bytes]:
        """Add UTF-8 input, and return the objects that it completes. `final` marks the input's end."""
        self._buffer += data
        objects = []
        self.lines = []
        while (self._open_bracket_count or self._find_object_start()) and self._find_object_end():
            objects.append(bytes(self._buffer[self._unconsumed_start_index : self._position]))
            self.lines.append(self.line)
            self._mark_consumed()
        del self._buffer[: self._unconsumed_start_index]
        self._position -= self._unconsumed_start_index
        self._unconsumed_start_index = 0
        if self.error:
            return objects
        if len(self._buffer) > LINE_BYTES_MAX:
            self.error = f"it is longer than {LINE_BYTES_MAX} bytes, or a bracket is not closed"
        elif final and (self._open_bracket_count or self._state != "outside"):
            expected_ending = (
                "it is complete" if self._open_bracket_count else "the ] that closes the array"
            )
            self.error = f"the input ends before {expected_ending}; the file may be cut off"
        return objects

    def _mark_consumed(self) -> None:
        self.line += self._buffer.count(b"\n", self._unconsumed_start_index, self._position)
        self._unconsumed_start_index = self._position

    def _skip(self, pattern: re.Pattern[bytes]) -> bytes:
        """Advance past a match of `pattern`, and return the next byte, or b"" at the buffer's end."""
        match = pattern.match(self._buffer, self._position)
        assert match is not None  # Each pattern matches the empty text.
        self._position = match.end()
        return bytes(self._buffer[self._position : self._position + 1])

    def _find_object_start(self) -> bool:
        """Advance past the opening brace of the next object. Return False if the buffer has none."""
        while True:
            next_byte = self._skip(_SPACE)
            self._mark_consumed()
            if not next_byte:
                return False
            if next_byte not in _TRANSITIONS[self._state]:
                upcoming_text = self._buffer[self._position : self._position + 20].decode(
                    errors="ignore"
                )
                self.error = (
                    f"the input has {upcoming_text[:1]!r} where {_EXPECTED_BY_STATE[self._state]} must be"
                    + hint_for_json_mistake(upcoming_text)
                )
                return False
            self._state = _TRANSITIONS[self._state][next_byte]
            self._position += 1
            if next_byte == b"{":
                self._open_bracket_count = 1
                return True

    def _find_object_end(self) -> bool:
        """Advance past the current object's closing brace. Return False if the buffer ends first."""
        while self._open_bracket_count:
            next_byte = self._skip(
                _STRING_CONTENT if self._in_string else _TEXT_BEFORE_NEXT_BRACKET
            )
            if not next_byte or (next_byte == b"\\" and self._position + 1 == len(self._buffer)):
                return False
            if next_byte == b'"':
                self._in_string = not self._in_string
            elif self._in_string:
                self.error = (
                    r"a string in it is not closed on its line; JSON writes a line break as \n"
                )
                return False
            else:
                self._open_bracket_count += 1 if next_byte in b"[{" else -1
            self._position += 1
        return True
