"""Decides whether one .proto file can read the data of another.

The rules are those of "Updating A Message Type" in Protobuf's language guide. Like Confluent's
registry, they also refuse changes that keep the bytes readable but break the programs that read
them: a changed package, a removed message, and a field whose message type has another name.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import islice
from typing import Any, Final

from streamlog.schemas.errors import shorten
from streamlog.schemas.limits import PROBLEMS_MAX
from streamlog.schemas.protobuf.fields import (
    field_kind,
    is_map,
    is_map_entry,
    is_repeated,
    is_required,
)
from streamlog.schemas.schema import CompatibilityCheckContext

_INTERCHANGEABLE_TYPES: Final = (
    ("int32", "int64", "uint32", "uint64", "bool", "enum"),
    ("sint32", "sint64"),
    ("fixed32", "sfixed32"),
    ("fixed64", "sfixed64"),
    ("string", "bytes"),
)
_FAMILY_BY_TYPE: Final = {name: family[0] for family in _INTERCHANGEABLE_TYPES for name in family}
_NEW_NUMBER_ADVICE: Final = "Keep the field as it was, and add a field with a new number."
_STEPS_PER_FIELD: Final = 2


def find_problems(reader: Any, writer: Any, comparison: CompatibilityCheckContext) -> list[str]:
    """Return the reasons why one file descriptor cannot read the data of another."""
    if reader.package != writer.package:
        old_package, new_package = comparison.old_and_new(reader.package, writer.package)
        change = (
            f"The package is '{old_package}' in {comparison.earlier_name}, but now '{new_package}'."
        )
        return [f"{change} Keep the package, or use another subject."]
    return list(islice(_EvolutionChecker(comparison).compare_files(reader, writer), PROBLEMS_MAX))


class _EvolutionChecker:
    def __init__(self, comparison: CompatibilityCheckContext) -> None:
        self._comparison = comparison
        self._earlier_version_name = comparison.earlier_name
        self._message_pairs_to_compare: deque[tuple[Any, Any]] = deque()
        self._seen_message_pairs: set[tuple[str, str]] = set()

    def compare_files(self, reader: Any, writer: Any) -> Iterator[str]:
        yield from self._compare_declared_messages(
            reader.message_types_by_name, writer.message_types_by_name
        )
        while self._message_pairs_to_compare:
            yield from self._compare_messages(*self._message_pairs_to_compare.popleft())

    def _queue_message_comparison(self, reader: Any, writer: Any) -> None:
        if (reader.full_name, writer.full_name) not in self._seen_message_pairs:
            self._seen_message_pairs.add((reader.full_name, writer.full_name))
            self._message_pairs_to_compare.append((reader, writer))

    def _compare_declared_messages(
        self, reader_messages: Any, writer_messages: Any
    ) -> Iterator[str]:
        self._comparison.budget.spend(len(writer_messages))
        for name, writer in sorted(writer_messages.items()):
            message_phrase = f"The message '{shorten(writer.full_name)}'"
            if is_map_entry(writer):
                continue
            if name in reader_messages:
                self._queue_message_comparison(reader_messages[name], writer)
            elif self._comparison.is_backward:
                yield f"{message_phrase} of {self._earlier_version_name} was removed. Keep it, because data may use it."
            else:
                yield (
                    f"{message_phrase} is not in {self._earlier_version_name}, which cannot read it. "
                    "Declare it in a referenced schema, or use a BACKWARD compatibility level."
                )

    def _compare_messages(self, reader: Any, writer: Any) -> Iterator[str]:
        field_count = len(reader.fields) + len(writer.fields)
        self._comparison.budget.spend(1 + _STEPS_PER_FIELD * field_count)
        reader_fields = reader.fields_by_number
        writer_fields = writer.fields_by_number
        for field in reader.fields:
            if field.number in writer_fields:
                yield from self._compare_fields(field, writer_fields[field.number])
            elif is_required(field):
                yield self._describe_required_field(field, is_new=self._comparison.is_backward)
        for field in writer.fields:
            if is_required(field) and field.number not in reader_fields:
                yield self._describe_required_field(field, is_new=not self._comparison.is_backward)
        for oneof in writer.oneofs:
            lost_fields = [field for field in oneof.fields if field.number not in reader_fields]
            if lost_fields and (
                len(lost_fields) < len(oneof.fields) or oneof.name in reader.oneofs_by_name
            ):
                yield self._describe_lost_oneof_field(lost_fields[0], oneof.name)
        for oneof in reader.oneofs:
            yield from self._check_merged_into_oneof(oneof, writer_fields)
        yield from self._compare_declared_messages(
            reader.nested_types_by_name, writer.nested_types_by_name
        )

    def _compare_fields(self, reader: Any, writer: Any) -> Iterator[str]:
        old_field, new_field = self._comparison.old_and_new(reader, writer)
        is_numeric_type = _compatible_type_family(reader) not in ("string", "message", "group")
        if not self._types_match(reader, writer) or (
            is_numeric_type and is_repeated(reader) != is_repeated(writer)
        ):
            change = f"has the type {_format_type(old_field)} in {self._earlier_version_name}, but now {_format_type(new_field)}"
            yield f"{_field_phrase(new_field)} {change}. {_NEW_NUMBER_ADVICE}"
        elif is_required(reader) and not is_required(writer):
            version_name = (
                "the new schema" if self._comparison.is_backward else self._earlier_version_name
            )
            yield f"{_field_phrase(new_field)} is required only in {version_name}. {_NEW_NUMBER_ADVICE}"

    def _types_match(self, reader: Any, writer: Any) -> bool:
        if _compatible_type_family(reader) != _compatible_type_family(writer) or is_map(
            reader
        ) != is_map(writer):
            return False
        if is_map(reader):
            field_pairs = zip(reader.message_type.fields, writer.message_type.fields, strict=True)
            return all(self._types_match(*field_pair) for field_pair in field_pairs)
        if reader.message_type is None:
            return True
        if _name_without_package(reader.message_type) != _name_without_package(writer.message_type):
            return False
        self._queue_message_comparison(reader.message_type, writer.message_type)
        return True

    def _describe_required_field(self, field: Any, *, is_new: bool) -> str:
        if is_new:
            return f"{_field_phrase(field)} is required, but not in {self._earlier_version_name}. Make it optional."
        return f"{_field_phrase(field)} is required in {self._earlier_version_name}, but it was removed. Keep it."

    def _describe_lost_oneof_field(self, field: Any, oneof_name: str) -> str:
        if self._comparison.is_backward:
            change = f"of {self._earlier_version_name} was removed from the oneof '{oneof_name}'"
            return f"{_field_phrase(field)} {change}. Keep it, and mark it as deprecated."
        return (
            f"{_field_phrase(field)} was added to the oneof '{oneof_name}', which {self._earlier_version_name} would read "
            "as not set. Add it outside the oneof, or use a BACKWARD compatibility level."
        )

    def _check_merged_into_oneof(self, oneof: Any, writer_fields: Any) -> Iterator[str]:
        """Report fields that the writer can set together, but that share a oneof in the reader."""
        fields_by_writer_oneof = {}
        for field in oneof.fields:
            if field.number in writer_fields:
                writer_oneof = writer_fields[field.number].containing_oneof
                fields_by_writer_oneof[writer_oneof.name if writer_oneof else field.number] = field
        if len(fields_by_writer_oneof) > 1:
            first_field, second_field, *_ = fields_by_writer_oneof.values()
            version_name = (
                "the new schema" if self._comparison.is_backward else self._earlier_version_name
            )
            yield (
                f"{_field_phrase(first_field)} and the field '{second_field.name}' share the oneof '{oneof.name}' "
                f"only in {version_name}, which would lose one of them. Leave both where they were."
            )


def _compatible_type_family(field: Any) -> str:
    return _FAMILY_BY_TYPE.get(field_kind(field), field_kind(field))


def _name_without_package(message: Any) -> str:
    return str(message.full_name.removeprefix(f"{message.file.package}."))


def _field_phrase(field: Any) -> str:
    return f"The field '{shorten(field.full_name)}' (number {field.number})"


def _format_type(field: Any) -> str:
    if is_map(field):
        return f"map<{', '.join(_format_type(entry_field) for entry_field in field.message_type.fields)}>"
    named_type = field.message_type or field.enum_type
    return "repeated " * is_repeated(field) + shorten(
        named_type.full_name if named_type else field_kind(field)
    )
