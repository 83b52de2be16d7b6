"""The options that tell `streamlog produce` how to read its input, and the reader that they select."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.options import number_option
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.tools.record_formats import parser
from streamlog.tools.record_formats.input_lines import InputSplitter, LineSplitter
from streamlog.tools.record_formats.parser import Parser
from streamlog.tools.record_formats.template import unescape

if TYPE_CHECKING:
    from streamlog.tools.record_formats.csv_input import CsvOptions
    from streamlog.tools.record_formats.record_fields import KeyAndTimestampFields

_CSV_FORMATS: Final = {"csv": None, "tsv": "\t"}
"""Maps each tabular format to its delimiter, or to None if the delimiter is detected."""
_JSON_FORMATS: Final = {"json": None, "json-records": True, "json-values": False}
"""Maps each JSON input format to whether its objects are whole records (True) or only values (False).

None means that this is detected from the input.
"""
_FORMATS_BY_SUFFIX: Final = {".csv": "csv", ".tsv": "tsv", ".json": "json"}

KeyFieldOption = Annotated[
    str | None,
    typer.Option(metavar="NAME", help="Take each record's key from this CSV column or JSON field."),
]
TimestampFieldOption = Annotated[
    str | None,
    typer.Option(
        metavar="NAME",
        help="Take each record's time from this CSV column or JSON field: ISO 8601 or Unix time.",
    ),
]
TimestampFormatOption = Annotated[
    str | None,
    typer.Option(
        metavar="FORM",
        help="How --timestamp-field is written: a pattern such as '%d.%m.%Y %H:%M', or a unit of"
        " Unix time (s, ms, us, ns).",
    ),
]
TimeZoneOption = Annotated[
    str | None,
    typer.Option(
        metavar="ZONE",
        help="The zone of a --timestamp-field that has none: UTC, +01:00, Europe/Oslo. Default: this"
        " machine's.",
    ),
]
DelimiterOption = Annotated[
    str | None,
    typer.Option(
        metavar="CHARACTER",
        help="CSV: the character between cells. Default: comma, semicolon, tab or |, as in the header.",
    ),
]
ColumnsOption = Annotated[
    str | None,
    typer.Option(metavar="NAME,...", help="CSV: the column names of a file that has no header."),
]
SkipLinesOption = Annotated[
    int | None,
    number_option(low=0, meaning="CSV: ignore this many lines above the table."),
]
DecimalMarkOption = Annotated[
    str | None,
    typer.Option(
        metavar="MARK",
        help="CSV: '.' or ','. When it is given, numbers may also have thousands separators.",
    ),
]
ColumnTypesOption = Annotated[
    list[str] | None,
    typer.Option(
        metavar="NAME=TYPE",
        help="CSV: store every cell of a column as string, number or bool. May be repeated.",
    ),
]


@dataclass(frozen=True, slots=True, kw_only=True)
class InputOptions:
    """The input options of `streamlog produce`, one field per option. None means not given."""

    template: str | None = None
    """The value of `--format`."""
    key: str | None = None
    key_separator: str | None = None
    null: str | None = None
    encoding: str | None = None
    raw: bool = False
    key_field: str | None = None
    timestamp_field: str | None = None
    timestamp_format: str | None = None
    time_zone: str | None = None
    timestamp: str | None = None
    delimiter: str | None = None
    columns: str | None = None
    skip_lines: int | None = None
    decimal_mark: str | None = None
    column_type: Sequence[str] | None = None
    encoded: Sequence[str] = ()
    """The record parts, "key" and "value", that are to be encoded with a registered schema."""

    @property
    def is_csv_or_tsv(self) -> bool:
        """Whether the input is CSV or TSV."""
        return (self.template or "").lower() in _CSV_FORMATS

    @property
    def separator(self) -> bytes | None:
        """The value of `--key-separator` as bytes, or None. Raises CommandFailed if it is invalid."""
        if self.key_separator is None:
            return None
        separator = unescape("--key-separator", self.key_separator)
        if not separator:
            raise _usage_error("--key-separator is empty")
        if b"\n" in separator:
            raise _usage_error("--key-separator cannot contain a newline")
        return separator

    def build_splitter_and_parser(
        self, input_descriptor: int, file: Path | None, print_note: Callable[[str], None]
    ) -> tuple[InputSplitter, Parser]:
        """Return a splitter and a parser for the input's format.

        The splitter cuts the input into lines, CSV rows or JSON objects, and the parser converts each of
        them into a record.

        Args:
            input_descriptor: The file descriptor of the input.
            file: The name of the input, if it has one.
            print_note: Called with each remark for the user.

        Raises:
            CommandFailed: An option is wrong, or options contradict each other.
        """
        input_format = (self.template or "").lower()
        self._check_option_conflicts(input_format)
        if input_format in _CSV_FORMATS:
            from streamlog.tools.record_formats.csv_input import CsvInput

            csv_input = CsvInput(
                self._csv_options(input_format),
                self._key_and_timestamp_fields(print_note),
                print_note,
            )
            return csv_input, csv_input.parse
        splitter: InputSplitter
        parse: Parser
        if input_format in _JSON_FORMATS:
            from streamlog.tools.record_formats.json_input import JsonInput

            key_and_timestamp_fields = self._key_and_timestamp_fields(print_note)
            are_records = False if key_and_timestamp_fields.names else _JSON_FORMATS[input_format]
            splitter = json_input = JsonInput(
                key_and_timestamp_fields,
                print_note,
                encoding=self.encoding,
                raw=self.raw,
                are_records=are_records,
                encoded=self.encoded,
            )
            parse = json_input.parse
        else:
            parse = self._line_parser()
            has_windows_endings = _has_windows_line_endings(self.template, input_descriptor)
            splitter = LineSplitter(
                print_note, encoding=self.encoding, windows=has_windows_endings, raw=self.raw
            )
            suggested_format = file and _FORMATS_BY_SUFFIX.get(file.suffix.lower())
            if suggested_format and not self._given_flags("template", "key_separator", "raw"):
                line_treatment = (
                    "read as one value" if "value" in self.encoded else "stored as it is"
                )
                print_note(
                    f"each line of {file} is {line_treatment}; -f {suggested_format} reads its fields"
                )
        if self.null is not None:
            parse = parser.with_null_marker(parse, os.fsencode(self.null))
        return splitter, parse

    def _given_flags(self, *option_names: str) -> list[str]:
        """Return the flags, such as "--raw", of the options in `option_names` that the user has set."""
        return [
            "--format" if name == "template" else f"--{name.replace('_', '-')}"
            for name in option_names
            if getattr(self, name) is not None and getattr(self, name) is not False
        ]

    def _check_option_conflicts(self, input_format: str) -> None:
        if (
            input_format
            and "%" not in input_format
            and input_format not in (*_CSV_FORMATS, *_JSON_FORMATS)
        ):
            raise _usage_error(
                f"--format {self.template!r} is unknown; use {', '.join([*_CSV_FORMATS, *_JSON_FORMATS])}, or a"
                r" template such as '%k\t%v\n'"
            )
        for exclusive_option_names in (("raw", "encoding"), ("key", "key_separator", "template")):
            if len(given_flags := self._given_flags(*exclusive_option_names)) > 1:
                raise _usage_error(f"{' and '.join(given_flags)} exclude each other")
        csv_flags = self._given_flags(
            "delimiter", "columns", "skip_lines", "decimal_mark", "column_type"
        )
        if csv_flags and input_format not in _CSV_FORMATS:
            raise _usage_error(f"{csv_flags[0]} needs -f csv")
        if self.raw and input_format in _CSV_FORMATS:
            raise _usage_error(f"--raw and -f {input_format} exclude each other")
        field_flags = self._given_flags("key_field", "timestamp_field")
        if field_flags and input_format not in (*_CSV_FORMATS, "json", "json-values"):
            raise _usage_error(f"{field_flags[0]} needs -f csv, -f json or -f json-values")
        time_flags = self._given_flags("timestamp_format", "time_zone")
        if time_flags and self.timestamp_field is None:
            raise _usage_error(f"{time_flags[0]} needs --timestamp-field")

    def _line_parser(self) -> Parser:
        if self.separator is not None:
            return parser.separator_parser(self.separator)
        if self.template is not None:
            return parser.template_parser(self.template)
        return parser.value_parser(None if self.key is None else os.fsencode(self.key))

    def _key_and_timestamp_fields(self, print_note: Callable[[str], None]) -> KeyAndTimestampFields:
        from streamlog.tools.record_formats.field_times import TimestampFieldParser
        from streamlog.tools.record_formats.record_fields import KeyAndTimestampFields

        timestamp_parser = None
        if self.timestamp_field is not None:
            timestamp_parser = TimestampFieldParser(
                self.timestamp_field, self.timestamp_format, self.time_zone, print_note
            )
        return KeyAndTimestampFields(
            self.key_field, timestamp_parser, time_is_optional=self.timestamp is not None
        )

    def _csv_options(self, input_format: str) -> CsvOptions:
        from streamlog.tools.record_formats.csv_cells import ColumnType
        from streamlog.tools.record_formats.csv_input import CsvOptions

        delimiter = _CSV_FORMATS[input_format]
        if self.delimiter is not None:
            delimiter_text = r"\t" if self.delimiter == "tab" else self.delimiter
            delimiter = os.fsdecode(unescape("--delimiter", delimiter_text))
            if len(delimiter) != 1 or not delimiter.isascii() or delimiter in '"\r\n ':
                raise _usage_error(
                    f"--delimiter {self.delimiter!r} is not allowed; give one ASCII character such as"
                    r" ';' or '\t', but no quote, space or line end"
                )
        if self.decimal_mark not in {None, ".", ","}:
            raise _usage_error(f"--decimal-mark {self.decimal_mark!r} is neither '.' nor ','")
        columns = None
        if self.columns is not None:
            columns = [name.strip() for name in self.columns.split(",")]
            if not all(name and name.isprintable() for name in columns):
                raise _usage_error(
                    f"--columns {self.columns!r} is not a list of names, such as id,city"
                )
        types_by_column = {}
        for text in self.column_type or ():
            name, _, type_name = text.rpartition("=")
            if not name or type_name not in list(ColumnType):
                allowed_types = ", ".join(ColumnType)
                raise _usage_error(
                    f"--column-type {text!r} is not NAME=TYPE; the types are {allowed_types}"
                )
            types_by_column[name] = ColumnType(type_name)
        return CsvOptions(
            delimiter=delimiter,
            columns=columns,
            skip_lines=self.skip_lines or 0,
            decimal_mark=self.decimal_mark,
            types=types_by_column,
            null=self.null,
            encoding=self.encoding,
        )


def _has_windows_line_endings(template: str | None, input_descriptor: int) -> bool | None:
    """Return whether the input's lines may end with CRLF, or None to detect that from the first line."""
    if template is None:
        return None
    if template.endswith((r"\r\n", "\r\n")) or not parser.ends_with_raw_field(template):
        return True
    # A file may have been saved on Windows. Piped input follows the template exactly, so a carriage
    # return at the end of a value belongs to the value.
    return None if stat.S_ISREG(os.fstat(input_descriptor).st_mode) else False


def _usage_error(message: str) -> CommandFailed:
    return CommandFailed(message, EXIT_USAGE)
