"""Splits a message into its sections (AMQP 1.0, section 3.2). The body is never decoded."""

from __future__ import annotations

from typing import Any, Final, NamedTuple

from streamlog.protocols.amqp1.errors import limit_exceeded_error, malformed_error
from streamlog.protocols.amqp1.frames import build_composite, parse_composite
from streamlog.protocols.amqp1.values import BINARY_CODES, Amqp1ValueReader, DescribedValue

SECTIONS_MAX: Final = 1_000
METADATA_BYTES_MAX: Final = 64 << 10
"""The most bytes of a message outside its body."""
(
    HEADER,
    DELIVERY_ANNOTATIONS,
    ANNOTATIONS,
    PROPERTIES,
    APPLICATION_PROPERTIES,
    DATA,
    SEQUENCE,
    VALUE,
    FOOTER,
) = range(0x70, 0x79)
_SECTION_NAMES: Final = (
    "header:list", "delivery-annotations:map", "message-annotations:map", "properties:list",
    "application-properties:map", "data:binary", "amqp-sequence:list", "amqp-value:*", "footer:map",
)  # fmt: skip
_SECTION_CODES: Final = {
    key: n for n, name in enumerate(_SECTION_NAMES, HEADER) for key in (n, f"amqp:{name}")
}
_NO_HEADER, _NO_PROPERTIES = (
    parse_composite(build_composite("header")),
    parse_composite(build_composite("properties")),
)


class BodySection(NamedTuple):
    """The byte positions of one body section within an encoded message.

    They mark the section's start, its value, the content after the value's code and size, and its end.
    """

    start: int
    value_at: int
    content_at: int
    end: int


class MessageSections:
    """An AMQP 1.0 message, parsed into its header, properties, annotations and body positions.

    The constructor raises Amqp1Error for a malformed message.
    """

    def __init__(
        self,
        data: bytes,
        sections_max: int = SECTIONS_MAX,
        counted_as: str = "sections in the body of a message",
        *,
        may_end_with_annotations: bool = False,
    ) -> None:
        self.header = _NO_HEADER
        self.properties = _NO_PROPERTIES
        self.map_sections: dict[int, dict[Any, Any]] = {}
        self.body: list[BodySection] = []
        self.consumer_sections_start = self.body_start = 0
        """The byte positions in the encoded message where two groups of sections begin.

        `consumer_sections_start` is after the header and the delivery annotations, so it marks the first
        section that is passed on to consumers. `body_start` is where the body begins.
        """
        self.trailing_annotations_start = 0
        """The byte position of the delivery annotations if they are the message's last section, or else 0.

        Delivery annotations in that position are not decoded.
        """
        reader = Amqp1ValueReader(data)
        previous_code = 0
        metadata_bytes = 0
        while (start := reader.position) < len(data):
            reader.position += 1
            descriptor = None if data[start] else reader.read_value()
            section_code = (
                _SECTION_CODES.get(descriptor, 0) if isinstance(descriptor, (int, str)) else 0
            )
            if may_end_with_annotations and section_code == DELIVERY_ANNOTATIONS < previous_code:
                self.trailing_annotations_start = start
                break
            is_repeated = section_code == previous_code and section_code in (DATA, SEQUENCE)
            if not is_repeated and (
                section_code <= previous_code or (self.body and section_code != FOOTER)
            ):
                raise malformed_error(
                    f"the message's section at byte {start} is unknown or out of order"
                )
            if DATA <= (previous_code := section_code) <= VALUE:
                self.body.append(
                    BodySection(
                        start, value_start := reader.position, reader.skip_value(), reader.position
                    )
                )
                if section_code == DATA and data[value_start] not in BINARY_CODES:
                    raise malformed_error("a data section must hold binary data")
                if len(self.body) > sections_max:
                    raise limit_exceeded_error(sections_max, counted_as)
            else:
                self._store_section(section_code, reader.read_value(), reader.position)
                metadata_bytes += reader.position - start
        if metadata_bytes > METADATA_BYTES_MAX:
            raise limit_exceeded_error(
                METADATA_BYTES_MAX, "bytes of properties and annotations in a message"
            )

    def _store_section(self, section_code: int, value: Any, section_end: int) -> None:
        if section_code == HEADER:
            self.header = parse_composite(DescribedValue(section_code, value))
        elif section_code == PROPERTIES:
            self.properties = parse_composite(DescribedValue(section_code, value))
        elif value is None or isinstance(value, dict):
            self.map_sections[section_code] = value or {}
        else:
            raise malformed_error(
                f"the section {_SECTION_NAMES[section_code - HEADER]} does not hold a map"
            )
        if section_code <= DELIVERY_ANNOTATIONS:
            self.consumer_sections_start = section_end
        if section_code < DATA:
            self.body_start = section_end
