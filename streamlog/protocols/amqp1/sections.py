"""Splits a message into its sections (AMQP 1.0, section 3.2). The body is never decoded."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from streamlog.protocols.amqp1.errors import exceeded, malformed
from streamlog.protocols.amqp1.frames import compose, parse
from streamlog.protocols.amqp1.values import BINARY, Described, Reader

SECTIONS_MAX: Final = 1_000
METADATA_BYTES_MAX: Final = 64 << 10
"""The most bytes of a message outside its body."""
HEADER, HOP, ANNOTATIONS, PROPERTIES, APPLICATION, DATA, SEQUENCE, VALUE, FOOTER = range(0x70, 0x79)
_NAMES: Final = (
    "header:list", "delivery-annotations:map", "message-annotations:map", "properties:list",
    "application-properties:map", "data:binary", "amqp-sequence:list", "amqp-value:*", "footer:map",
)  # fmt: skip
_CODES: Final = {key: n for n, name in enumerate(_NAMES, HEADER) for key in (n, f"amqp:{name}")}
_NO_HEADER, _NO_PROPERTIES = parse(compose("header")), parse(compose("properties"))


class BodySection(NamedTuple):
    """The byte positions of one body section within an encoded message.

    They mark the section's start, its value, the content after the value's code and size, and its end.
    """

    start: int
    value_at: int
    content_at: int
    end: int


class Sections:
    """The parts of an encoded message. The constructor raises Amqp1Error."""

    def __init__(
        self,
        data: bytes,
        sections_max: int = SECTIONS_MAX,
        counted_as: str = "sections in the body of a message",
        *,
        may_end_with_hop: bool = False,
    ) -> None:
        self.header, self.properties = _NO_HEADER, _NO_PROPERTIES
        self.maps: dict[int, dict[Any, Any]] = {}
        self.body: list[BodySection] = []
        self.kept_at = self.body_at = 0
        """`kept_at` is where the sections for consumers begin, and `body_at` is where the body begins."""
        self.late_hop_at = 0
        """Where the delivery annotations begin if they come last, or 0. They stay undecoded then."""
        reader, last, metadata_bytes = Reader(data), 0, 0
        while (start := reader.at) < len(data):
            reader.at += 1
            name = None if data[start] else reader.value()
            code = _CODES.get(name, 0) if isinstance(name, (int, str)) else 0
            if may_end_with_hop and code == HOP < last:
                self.late_hop_at = start
                break
            is_repeated = code == last and code in (DATA, SEQUENCE)
            if not is_repeated and (code <= last or (self.body and code != FOOTER)):
                raise malformed(f"the message's section at byte {start} is unknown or out of order")
            if DATA <= (last := code) <= VALUE:
                self.body.append(BodySection(start, at := reader.at, reader.skip(), reader.at))
                if code == DATA and data[at] not in BINARY:
                    raise malformed("a data section must hold binary data")
                if len(self.body) > sections_max:
                    raise exceeded(sections_max, counted_as)
            else:
                self._keep(code, reader.value(), reader.at)
                metadata_bytes += reader.at - start
        if metadata_bytes > METADATA_BYTES_MAX:
            raise exceeded(METADATA_BYTES_MAX, "bytes of properties and annotations in a message")

    def _keep(self, code: int, value: Any, end: int) -> None:
        if code == HEADER:
            self.header = parse(Described(code, value))
        elif code == PROPERTIES:
            self.properties = parse(Described(code, value))
        elif value is None or isinstance(value, dict):
            self.maps[code] = value or {}
        else:
            raise malformed(f"the section {_NAMES[code - HEADER]} does not hold a map")
        if code <= HOP:
            self.kept_at = end
        if code < DATA:
            self.body_at = end
