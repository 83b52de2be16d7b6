"""Splits a .proto file into tokens, and reads and writes its literals."""

from __future__ import annotations

import re
from typing import Final

from streamlog.schemas.errors import InvalidSchema, short_repr, shorten

NAME_CHARACTERS_MAX: Final = 500
_TOKEN: Final = re.compile(
    r"""(?>[ \t\r\n\f\v]++|//[^\n]*+|/\*.*?\*/)*+
    (?: (?P<word>[A-Za-z_]\w*+)
      | (?P<number>(?:0[xX][0-9A-Fa-f]++|(?:\d++\.?\d*+|\.\d++)(?:[eE][+-]?\d++)?[fF]?)(?!\w))
      | (?P<string>"(?>[^"\\\n\0]|\\[^\n])*+"|'(?>[^'\\\n\0]|\\[^\n])*+')
      | (?P<symbol>[-+=;:,.(){}\[\]<>]|/(?!\*))
      | (?P<end>\Z)
      | (?P<junk>.))""",
    re.VERBOSE | re.DOTALL | re.ASCII,
)
_INTEGER: Final = re.compile(r"0[xX][0-9A-Fa-f]{1,16}|0[0-7]{0,22}|[1-9][0-9]{0,19}")
_ESCAPE: Final = re.compile(
    rb"\\([0-7]{1,3}|[xX][0-9A-Fa-f]{1,2}|u[0-9A-Fa-f]{4}|U[0-9A-Fa-f]{8}|.)", re.DOTALL
)
_SIMPLE_ESCAPES: Final = dict(zip(b"abfnrtv\\'\"?", b"\a\b\f\n\r\t\v\\'\"?", strict=True))
_STRING_ESCAPES: Final = {code: f"\\{code:03o}" for code in (*range(32), 127)} | {
    ord(character): f"\\{letter}" for character, letter in zip('\n\r\t"\\', 'nrt"\\', strict=True)
}
_BYTES_ESCAPES: Final = _STRING_ESCAPES | {code: f"\\{code:03o}" for code in range(128, 256)}


def invalid_protobuf_error(location: str, problem: str) -> InvalidSchema:
    """Return an InvalidSchema error that says where a Protobuf schema is wrong, and how."""
    return InvalidSchema(f"The Protobuf schema is invalid at {shorten(location)}: {problem}.")


class TokenCursor:
    """A cursor over the tokens of a text.

    Attributes:
        text: The current token.
        kind: Its kind, which is word, number, string, symbol or end.
    """

    def __init__(self, source: str) -> None:
        self._source = source.removeprefix("\ufeff")
        self._position = self._start = 0
        self.text = self.kind = ""
        self.take()

    def take(self) -> str:
        """Return the current token, and move to the next one."""
        token = self.text
        match = _TOKEN.match(self._source, self._position)
        assert match and match.lastgroup  # noqa: PT018
        self.kind = match.lastgroup
        self.text = match[self.kind]
        self._start, self._position = match.span(self.kind)
        if self.kind == "junk":
            if self.text in "\"'/":
                raise self.error("a string or a comment starts here, but it does not end")
            raise self.error(f"the character {short_repr(self.text)} is not allowed here")
        return token

    def peek(self) -> str:
        """Return the token after the current one."""
        match = _TOKEN.match(self._source, self._position)
        return match[match.lastgroup] if match and match.lastgroup else ""

    def accept(self, text: str) -> bool:
        """Consume the current token if it equals `text`, and return whether it did."""
        is_match = self.text == text
        if is_match:
            self.take()
        return is_match

    def expect(self, text: str) -> None:
        if not self.accept(text):
            raise self.unexpected_token_error(f"'{text}'")

    def take_word(self) -> str:
        if self.kind != "word":
            raise self.unexpected_token_error("a name")
        return self._check_name_length(self.take())

    def take_dotted_name(self) -> str:
        """Take a name such as `a.b.C` or `.a.b.C`."""
        name = "." * self.accept(".") + self.take_word()
        while self.accept("."):
            name = self._check_name_length(f"{name}.{self.take_word()}")
        return name

    def take_integer(self, minimum: int, maximum: int) -> int:
        sign = -1 if minimum < 0 and self.accept("-") else 1
        if _INTEGER.fullmatch(self.text):
            base = 16 if self.text[1:2] in ("x", "X") else 8 if self.text[0] == "0" else 10
            number = sign * int(self.text, base)
            if minimum <= number <= maximum:
                self.take()
                return number
        raise self.unexpected_token_error(f"an integer between {minimum} and {maximum}")

    def take_string_bytes(self) -> bytes:
        """Take one string literal, or several in a row, which count as one."""
        if self.kind != "string":
            raise self.unexpected_token_error("a string in quotes")
        parts = []
        while self.kind == "string":
            try:
                parts.append(unescape(self.text[1:-1]))
            except ValueError:
                raise self.error("the string has an invalid escape sequence") from None
            self.take()
        return b"".join(parts)

    def take_string(self) -> str:
        try:
            return self.take_string_bytes().decode()
        except UnicodeDecodeError:
            raise self.error("the string before this place is not valid UTF-8") from None

    def unexpected_token_error(self, expected_text: str) -> InvalidSchema:
        actual_text = "the end of the text" if self.kind == "end" else short_repr(self.text)
        return self.error(f"expected {expected_text}, but found {actual_text}")

    def error(self, problem: str) -> InvalidSchema:
        """Return an error at the current token."""
        line = self._source.count("\n", 0, self._start) + 1
        column = self._start - self._source.rfind("\n", 0, self._start)
        return invalid_protobuf_error(f"line {line}, column {column}", problem)

    def _check_name_length(self, name: str) -> str:
        if len(name) > NAME_CHARACTERS_MAX:
            raise self.error(f"a name exceeds the limit of {NAME_CHARACTERS_MAX} characters")
        return name


def unescape(text: str) -> bytes:
    """Return the bytes of a string literal without its quotes, or raise ValueError."""
    return _ESCAPE.sub(_decode_escape, text.encode())


def _decode_escape(match: re.Match[bytes]) -> bytes:
    body = match[1]
    if body[:1] in b"01234567":
        return bytes([int(body, 8)])
    if len(body) > 1:
        code = int(body[1:], 16)
        return bytes([code]) if body[:1] in b"xX" else chr(min(code, 0x110000)).encode()
    if body[0] not in _SIMPLE_ESCAPES:
        raise ValueError
    return bytes([_SIMPLE_ESCAPES[body[0]]])


def quote_literal(value: str | bytes) -> str:
    """Return the value as a quoted and escaped string literal of a .proto file."""
    if isinstance(value, bytes):
        return f'"{value.decode("latin-1").translate(_BYTES_ESCAPES)}"'
    return f'"{value.translate(_STRING_ESCAPES)}"'
