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
"""The other kinds that can read each kind."""


class AvroCompatibilityChecker:
    """Checks whether one Avro schema (the reader) can read data written with another (the writer)."""

    def __init__(self, comparison: CompatibilityCheckContext) -> None:
        self._comparison = comparison
        self._problems_by_record_pair: dict[tuple[AvroType, AvroType], list[str]] = {}
        """The problems of each pair of records.

        A pair that is still being compared has none, which ends the comparison of recursive types.
        """

    def find_problems(
        self, reader: AvroType, writer: AvroType, where: str, depth: int = 0
    ) -> list[str]:
        """Return the reasons why the Avro type `reader` cannot read data of the type `writer`.

        `where` names the place in the schema, and begins each reason.
        """
        self._comparison.budget.spend(1, depth)
        readers = reader.branches
        writers = writer.branches
        problems: list[str] = []
        for written in writers:
            self._comparison.budget.spend(len(readers))
            candidates = [branch for branch in readers if _kinds_and_names_match(branch, written)]
            results = []
            for candidate in candidates:
                results.append(self._compare_contents(candidate, written, where, depth))
                if not results[-1]:
                    break
            if not results:
                problems.append(self._describe_type_mismatch(reader, writer, written, where))
            elif results[-1]:
                problems += results[0]
        return list(dict.fromkeys(problems))[:PROBLEMS_MAX]

    def _compare_contents(
        self, reader: AvroType, writer: AvroType, where: str, depth: int
    ) -> list[str]:
        if reader.kind == "record":
            return self._compare_records(reader, writer, depth)
        if reader.kind == "enum":
            return self._compare_enums(reader, writer, where)
        if reader.children:
            return self.find_problems(reader.children[0], writer.children[0], where, depth + 1)
        if reader.size != writer.size:
            old, new = self._comparison.old_and_new(reader, writer)
            change = f"has {old.size} bytes in {self._comparison.earlier_name}, but now {new.size}"
            return [f"{where} {change}. Keep the size, or add a field with another name."]
        return []

    def _compare_records(self, reader: AvroType, writer: AvroType, depth: int) -> list[str]:
        if (reader, writer) not in self._problems_by_record_pair:
            self._problems_by_record_pair[reader, writer] = []
            problems = []
            for field in reader.fields.values():
                self._comparison.budget.spend(1 + len(field.aliases))
                where = f"The field '{shorten(f'{reader.name}.{field.name}')}'"
                if written := _find_writer_field(field, writer):
                    problems += self.find_problems(field.type, written.type, where, depth + 1)
                elif not field.has_default:
                    problems.append(self._describe_missing_default(where))
            self._problems_by_record_pair[reader, writer] = list(dict.fromkeys(problems))[
                :PROBLEMS_MAX
            ]
        return self._problems_by_record_pair[reader, writer]

    def _describe_missing_default(self, where: str) -> str:
        earlier = self._comparison.earlier_name
        if self._comparison.is_backward:
            return f"{where} is not in {earlier}, and it has no default. Give it a default."
        return (
            f"{where} was removed, but {earlier} has no default for it. "
            "Keep the field, or first register a version that gives it a default."
        )

    def _compare_enums(self, reader: AvroType, writer: AvroType, where: str) -> list[str]:
        self._comparison.budget.spend(len(writer.symbols) // 16)
        missing = [symbol for symbol in writer.symbols if symbol not in reader.symbol_set]
        if not missing or reader.default_symbol is not None:
            return []
        symbols = shorten(", ".join(missing[:50]))
        earlier = self._comparison.earlier_name
        if self._comparison.is_backward:
            change = f"has lost symbols that {earlier} has: {symbols}"
            return [f"{where} {change}. Keep them, or give the {reader} a default."]
        change = f"has new symbols that {earlier} cannot read: {symbols}"
        return [f"{where} {change}. First register a version that gives the {reader} a default."]

    def _describe_type_mismatch(
        self, reader: AvroType, writer: AvroType, written: AvroType, where: str
    ) -> str:
        old, new = self._comparison.old_and_new(reader, writer)
        earlier = self._comparison.earlier_name
        change = f"{where} has the type {old} in {earlier}, but now {new}"
        if not self._comparison.is_backward:
            advice = "Keep the type, or add a field with another name."
            return f"{change}, and {earlier} cannot read {written}. {advice}"
        if written.name and any(branch.kind == written.kind for branch in reader.branches):
            return (
                f"{change}. Keep the name. If the schema is not derived from a class, you can"
                f" instead add '{shorten(written.name)}' to the aliases."
            )
        return f"{change}, which cannot read {written}. Keep the type, or use a union with it."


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
