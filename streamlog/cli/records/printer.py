"""Formats a record for printing: by a template, as a JSON object, or as its bare value."""

from __future__ import annotations

import base64
import os
import select
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from itertools import count
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from streamlog.cli.escaping import escape_multiline_text
from streamlog.cli.records.decoding import DisplayDecoder, to_json_bytes
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import bytes_as_json_field
from streamlog.tools.record_formats.template import (
    TemplateField,
    TemplateLiteral,
    TemplatePiece,
    parse_template,
    unescape,
)

if TYPE_CHECKING:
    from streamlog.client import ConsumerRecord

Printer = Callable[["ConsumerRecord"], bytes]

TEMPLATE_FIELDS: Final = {
    "t": "topic",
    "p": "partition",
    "o": "offset",
    "T": "time in Unix milliseconds; also %T{s}, %T{iso}, or strftime as in %T{%F %X}",
    "k": "key; also %k{hex}, %k{base64}, %k{json}",
    "v": "value; takes the same forms as the key",
    "K": "size of the key in bytes",
    "V": "size of the value in bytes",
    "h": "headers; %h{NAME} prints one, %h{%k=%v,} prints each by a template",
    "H": "number of headers",
    "i": "number of the record, from 1",
}
_HEADER_TEMPLATE_FIELDS: Final = {"k": "name", "v": "value"}
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_FORMAT_FLAG: Final = "--format"
_NO_DECODING: Final = DisplayDecoder()


def with_terminal_escaping(printer: Printer) -> Printer:
    """Wrap a function that formats records, so that it escapes control characters on a terminal."""
    if not sys.stdout.isatty():
        return printer
    return lambda record: escape_multiline_text(printer(record)).encode()


def make_template_printer(template: str, decoder: DisplayDecoder | None = None) -> Printer:
    """Return a function that formats a record according to a `--format` template.

    The template's literal text is not escaped, so it can set terminal colours. This also tells
    `decoder` whether the template needs keys and values decoded. Raises CommandFailed if the template
    is invalid.
    """
    template_pieces = parse_template(_FORMAT_FLAG, template, TEMPLATE_FIELDS)
    decoder = decoder or DisplayDecoder()
    decoder.record_fields_to_decode = [
        field_name
        for field_name in ("key", "value")
        if {TemplateField(field_name[0]), TemplateField(field_name[0], "json")}
        & set(template_pieces)
    ]
    piece_printers = [
        _make_template_piece_printer(template_piece, decoder)
        if isinstance(template_piece, TemplateLiteral)
        else with_terminal_escaping(_make_template_piece_printer(template_piece, decoder))
        for template_piece in template_pieces
    ]
    if len(piece_printers) == 1:
        return piece_printers[0]
    return lambda record: b"".join([print_piece(record) for print_piece in piece_printers])


def format_raw_value(record: ConsumerRecord) -> bytes:
    """Return the record's value as it is stored, without a newline after it."""
    return record.value or b""


def format_record_as_json(record: ConsumerRecord, decoding: DisplayDecoder = _NO_DECODING) -> bytes:
    """Format a record as one line of JSON, which `produce --format json` can read.

    UTF-8 text becomes a string and null stays null. Other bytes become base64, and are marked by a
    field such as "value_encoding": "base64". A decoded key or value is followed by its schema's id
    and its stored bytes.
    """
    return to_json_bytes(record_json_fields(record, decoding)) + b"\n"


def record_json_fields(record: ConsumerRecord, decoder: DisplayDecoder) -> dict[str, Any]:
    """Return the fields of a record's JSON object."""
    return {
        "topic": record.topic,
        "partition": record.partition,
        "offset": record.offset,
        "timestamp_ms": record.timestamp_ms,
        **decoder.as_json_fields("key", record.key),
        **decoder.as_json_fields("value", record.value),
        "headers": [
            {"name": name, **bytes_as_json_field("value", value)} for name, value in record.headers
        ],
    }


_PLAIN_FIELD_PRINTERS: Final[Mapping[str, Printer]] = {
    "t": lambda record: record.topic.encode(),
    "p": lambda record: b"%d" % record.partition,
    "o": lambda record: b"%d" % record.offset,
    "K": lambda record: b"%d" % (-1 if record.key is None else len(record.key)),
    "V": lambda record: b"%d" % (-1 if record.value is None else len(record.value)),
    "H": lambda record: b"%d" % len(record.headers),
}
"""The function that prints each `--format` placeholder with no argument in braces, by its letter."""


def _make_template_piece_printer(template_piece: TemplatePiece, decoder: DisplayDecoder) -> Printer:
    if isinstance(template_piece, TemplateLiteral):
        text = template_piece.text
        return lambda _record: text
    if template_piece.argument is not None and template_piece.letter not in "Tkvh":
        raise CommandFailed(
            f"{_FORMAT_FLAG}: {template_piece} takes no argument in braces", EXIT_USAGE
        )
    match template_piece.letter:
        case "T":
            return _make_timestamp_printer(template_piece)
        case "k":
            encode = _key_or_value_encoder(template_piece, decoder)
            return lambda record: encode(record.key)
        case "v":
            encode = _key_or_value_encoder(template_piece, decoder)
            return lambda record: encode(record.value)
        case "h":
            return _make_headers_printer(template_piece.argument)
        case "i":
            record_numbers = count(1)
            return lambda _record: b"%d" % next(record_numbers)
        case letter:
            return _PLAIN_FIELD_PRINTERS[letter]


def _make_timestamp_printer(template_field: TemplateField) -> Printer:
    """Return a printer for the timestamp in UTC. An out-of-range time is printed as a number."""
    time_format = (
        None
        if template_field.argument is None
        else os.fsdecode(unescape(_FORMAT_FLAG, template_field.argument))
    )
    if time_format in {None, "ms"}:
        return lambda record: b"%d" % record.timestamp_ms
    if time_format == "s":
        return lambda record: b"%d" % (record.timestamp_ms // 1_000)

    def write(record: ConsumerRecord) -> bytes:
        try:
            moment = _EPOCH + timedelta(milliseconds=record.timestamp_ms)
        except OverflowError:
            return b"%d" % record.timestamp_ms
        if time_format == "iso":
            return moment.isoformat(timespec="milliseconds").replace("+00:00", "Z").encode()
        return os.fsencode(moment.strftime(time_format or ""))

    return write


def _key_or_value_encoder(
    template_field: TemplateField, decoder: DisplayDecoder
) -> Callable[[bytes | None], bytes]:
    match template_field.argument:
        case None:
            return lambda value: decoder.as_text(value) or b""
        case "hex":
            return lambda value: (value or b"").hex().encode()
        case "base64":
            return lambda value: base64.b64encode(value or b"")
        case "json":
            return decoder.as_json
        case _:
            raise CommandFailed(
                f"{_FORMAT_FLAG}: {template_field} has an unknown encoding; use hex, base64 or json",
                EXIT_USAGE,
            )


def _make_headers_printer(template_argument: str | None) -> Printer:
    if template_argument is not None and "%" not in template_argument:
        wanted_header_name = template_argument
        return lambda record: b",".join(
            [
                value or b""
                for header_name, value in record.headers
                if header_name == wanted_header_name
            ]
        )
    template = "%k=%v" if template_argument is None else template_argument
    template_pieces = parse_template(f"{_FORMAT_FLAG} %h{{…}}", template, _HEADER_TEMPLATE_FIELDS)
    piece_printers = [
        _make_template_piece_printer(template_piece, _NO_DECODING)
        for template_piece in template_pieces
    ]
    separator = b"," if template_argument is None else b""

    def write(record: ConsumerRecord) -> bytes:
        headers: list[Any] = [_Header(name.encode(), value) for name, value in record.headers]
        return separator.join(
            [
                b"".join([print_piece(header) for print_piece in piece_printers])
                for header in headers
            ]
        )

    return write


class _Header(NamedTuple):
    """A record header with `key` and `value` attributes, so that it can be formatted like a record."""

    key: bytes
    value: bytes | None


class StandardOutputSink:
    """A `RecordSink` that prints records on standard output."""

    def __init__(self, printer: Printer, decoding: DisplayDecoder = _NO_DECODING) -> None:
        self._printer = printer
        self._decoder = decoding

    async def prepare(self, records: Sequence[ConsumerRecord]) -> None:
        """Fetch the schemas that are needed to decode these records before `write` prints them."""
        await self._decoder.load_schemas(records)

    def write(self, records: Iterable[ConsumerRecord]) -> None:
        """Format the records into the output's buffer."""
        sys.stdout.buffer.write(b"".join(map(self._printer, records)))

    def flush(self) -> None:
        """Flush the buffered records to standard output."""
        sys.stdout.buffer.flush()

    def is_closed(self) -> bool:
        """Return whether standard output is a pipe whose other end has been closed."""
        poll = select.poll()
        poll.register(sys.stdout.fileno(), 0)
        return any(event & select.POLLERR for _, event in poll.poll(0))
