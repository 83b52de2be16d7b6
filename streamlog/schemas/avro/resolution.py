"""Decides whether one Avro type can read everything that another one writes.

The rules are those of the section "Schema Resolution" in Avro's specification.
"""

from __future__ import annotations

from typing import Final

from streamlog.schemas.avro.types import AvroField, AvroType, relative_name
from streamlog.schemas.errors import shorten
from streamlog.schemas.limits import PROBLEMS_MAX
from streamlog.schemas.schema import CompatibilityCheckContext

_PROMOTIONS: Final = {
    "int": ("long", "float", "double"),
    "long": ("float", "double"),
    "float": ("double",),
    "string": ("bytes",),
    "bytes": ("string",),
}
"""For each Avro type that a writer may use, the other types as which a reader may read it."""


class AvroCompatibilityChecker:
    """Checks whether one Avro schema (the reader) can read data written with another (the writer)."""

    def __init__(self, comparison: CompatibilityCheckContext) -> None:
        self._comparison = comparison
        self._problems_by_record_pair: dict[tuple[AvroType, AvroType], list[str]] = {}
        """The incompatibilities found for each pair of a reader's and a writer's Avro record type.

        A pair that is still being compared has an empty list, which ends the comparison of recursive types.
        """

    def find_problems(
        self, reader: AvroType, writer: AvroType, location: str, depth: int = 0
    ) -> list[str]:
        """Return the reasons why the Avro type `reader` cannot read data of the type `writer`.

        `location` names the place in the schema, and begins each reason.
        """
        self._comparison.budget.spend(1, depth)
        reader_branches = reader.branches
        writer_branches = writer.branches
        problems: list[str] = []
        for writer_branch in writer_branches:
            self._comparison.budget.spend(len(reader_branches))
            candidates = [
                branch
                for branch in reader_branches
                if _kinds_and_names_match(branch, writer_branch)
            ]
            problems_per_candidate = []
            for candidate in candidates:
                problems_per_candidate.append(
                    self._compare_contents(candidate, writer_branch, location, depth)
                )
                if not problems_per_candidate[-1]:
                    break
            if not problems_per_candidate:
                problems.append(
                    self._describe_type_mismatch(reader, writer, writer_branch, location)
                )
            elif problems_per_candidate[-1]:
                problems += problems_per_candidate[0]
        return list(dict.fromkeys(problems))[:PROBLEMS_MAX]

    def _compare_contents(
        self, reader: AvroType, writer: AvroType, location: str, depth: int
    ) -> list[str]:
        if reader.kind == "record":
            return self._compare_records(reader, writer, depth)
        if reader.kind == "enum":
            return self._compare_enums(reader, writer, location)
        if reader.children:
            return self.find_problems(reader.children[0], writer.children[0], location, depth + 1)
        if reader.size != writer.size:
            old_type, new_type = self._comparison.old_and_new(reader, writer)
            change = f"has {old_type.size} bytes in {self._comparison.earlier_name}, but now {new_type.size}"
            return [f"{location} {change}. Keep the size, or add a field with another name."]
        return []

    def _compare_records(self, reader: AvroType, writer: AvroType, depth: int) -> list[str]:
        if (reader, writer) not in self._problems_by_record_pair:
            self._problems_by_record_pair[reader, writer] = []
            problems = []
            for field in reader.fields.values():
                self._comparison.budget.spend(1 + len(field.aliases))
                location = f"The field '{shorten(f'{reader.name}.{field.name}')}'"
                if writer_field := _find_writer_field(field, writer):
                    problems += self.find_problems(
                        field.type, writer_field.type, location, depth + 1
                    )
                elif not field.has_default:
                    problems.append(self._describe_missing_default(location))
            self._problems_by_record_pair[reader, writer] = list(dict.fromkeys(problems))[
                :PROBLEMS_MAX
            ]
        return self._problems_by_record_pair[reader, writer]

    def _describe_missing_default(self, location: str) -> str:
        earlier_name = self._comparison.earlier_name
        if self._comparison.is_backward:
            return f"{location} is not in {earlier_name}, and it has no default. Give it a default."
        return (
            f"{location} was removed, but {earlier_name} has no default for it. "
            "Keep the field, or first register a version that gives it a default."
        )

    def _compare_enums(self, reader: AvroType, writer: AvroType, location: str) -> list[str]:
        self._comparison.budget.spend(len(writer.symbols) // 16)
        missing_symbols = [symbol for symbol in writer.symbols if symbol not in reader.symbol_set]
        if not missing_symbols or reader.default_symbol is not None:
            return []
        symbols_text = shorten(", ".join(missing_symbols[:50]))
        earlier_name = self._comparison.earlier_name
        if self._comparison.is_backward:
            change = f"has lost symbols that {earlier_name} has: {symbols_text}"
            return [f"{location} {change}. Keep them, or give the {reader} a default."]
        change = f"has new symbols that {earlier_name} cannot read: {symbols_text}"
        return [f"{location} {change}. First register a version that gives the {reader} a default."]

    def _describe_type_mismatch(
        self, reader: AvroType, writer: AvroType, writer_branch: AvroType, location: str
    ) -> str:
        old_type, new_type = self._comparison.old_and_new(reader, writer)
        earlier_name = self._comparison.earlier_name
        change = f"{location} has the type {old_type} in {earlier_name}, but now {new_type}"
        if not self._comparison.is_backward:
            advice = "Keep the type, or add a field with another name."
            return f"{change}, and {earlier_name} cannot read {writer_branch}. {advice}"
        if writer_branch.name and any(
            branch.kind == writer_branch.kind for branch in reader.branches
        ):
            return (
                f"{change}. Keep the name. If the schema is not derived from a class, you can"
                f" instead add '{shorten(writer_branch.name)}' to the aliases."
            )
        return (
            f"{change}, which cannot read {writer_branch}. Keep the type, or use a union with it."
        )


def _kinds_and_names_match(reader: AvroType, writer: AvroType) -> bool:
    """Return whether a reader's and a writer's type agree in kind and name. Namespaces may differ."""
    if reader.kind != writer.kind:
        return reader.kind in _PROMOTIONS.get(writer.kind, ())
    namespace, _, name = reader.name.rpartition(".")
    return (
        name == writer.name.rpartition(".")[2]
        or relative_name(writer.name, namespace) in reader.aliases
    )


def _find_writer_field(field: AvroField, writer: AvroType) -> AvroField | None:
    names = (field.name, *field.aliases)
    return next((writer.fields[name] for name in names if name in writer.fields), None)
