"""Resolves the type names in a .proto file's descriptor, and validates the file.

It checks the rules that the `protobuf` library leaves out, such as those for reserved numbers.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from itertools import pairwise
from typing import Any, Final

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    MethodDescriptorProto,
)
from google.protobuf.descriptor_pool import DescriptorPool

from streamlog.schemas.errors import InvalidSchema, short_repr, shorten
from streamlog.schemas.limits import StepBudget
from streamlog.schemas.protobuf.grammar import GROUPS_UNSUPPORTED, NESTING_MAX, SCALAR_TYPES
from streamlog.schemas.protobuf.imports import LinkedProtoFile
from streamlog.schemas.protobuf.tokens import NAME_CHARACTERS_MAX, invalid_protobuf_error

DECLARATIONS_MAX: Final = 20_000
"""The most messages, fields, enum values and other named parts in one file."""
_CHILD_ATTRIBUTES: Final = {
    "FileDescriptorProto": ("message_type", "enum_type", "extension", "service"),
    "DescriptorProto": ("field", "oneof_decl", "nested_type", "enum_type", "extension"),
    "EnumDescriptorProto": ("value",),
    "ServiceDescriptorProto": ("method",),
}
_MAP_KEY_TYPES: Final = frozenset(
    SCALAR_TYPES[name] for name in SCALAR_TYPES.keys() - {"float", "double", "bytes"}
)
_RESERVED_FIELD_NUMBERS: Final = range(19_000, 20_000)


def iterate_declarations(file: FileDescriptorProto) -> Iterator[tuple[str, Any]]:
    """Yield the file and everything that it declares, each with its full name."""
    stack: list[tuple[str, Any, int]] = [(file.package, file, 0)]
    declaration_count = 0
    while stack:
        name, declaration, depth = stack.pop()
        if len(name) > NAME_CHARACTERS_MAX:
            problem = f"the full name exceeds the limit of {NAME_CHARACTERS_MAX} characters"
            raise invalid_protobuf_error(short_repr(name), problem)
        if depth > NESTING_MAX + 2:  # A map's entry and its fields add two levels.
            problem = f"messages are nested deeper than the limit of {NESTING_MAX} levels"
            raise invalid_protobuf_error(short_repr(name), problem)
        yield name, declaration
        for attribute in _CHILD_ATTRIBUTES.get(type(declaration).__name__, ()):
            declaration_count += len(getattr(declaration, attribute))
            if declaration_count > DECLARATIONS_MAX:
                raise InvalidSchema(
                    f"The schema has more than the limit of {DECLARATIONS_MAX:,} messages, fields "
                    "and other declarations. Split it into schemas that refer to each other."
                )
            children = reversed(getattr(declaration, attribute))
            stack += [(_join_name(name, child.name), child, depth + 1) for child in children]


class ProtoNameResolver:
    """Resolves the names that a .proto file uses, by Protobuf's rules for scopes."""

    def __init__(self, files: Iterable[FileDescriptorProto], budget: StepBudget) -> None:
        self._budget = budget
        self._declarations: dict[str, Any] = {}
        for file in files:
            package = file.package
            for name, declaration in iterate_declarations(file):
                is_extension = (
                    isinstance(declaration, FieldDescriptorProto) and declaration.extendee
                )
                if is_extension or isinstance(declaration, DescriptorProto | EnumDescriptorProto):
                    self._declarations[name] = declaration
            while package:
                self._declarations.setdefault(package, file)
                package = package.rpartition(".")[0]

    def find(
        self, name: str, scope: str, descriptor_classes: tuple[type, ...]
    ) -> tuple[str, Any] | None:
        """Look up a name as it is used in `scope`, and return its full name and its declaration.

        Return None unless the declaration is of one of the descriptor classes in `descriptor_classes`. The search
        goes outwards from `scope`, and stops at the first scope that declares the name's first part.
        """
        first_component, dot, _ = name.partition(".")
        while first_component and scope:
            self._budget.spend(1 + len(scope) // 64)
            declaration = self._declarations.get(f"{scope}.{first_component}")
            if declaration is not None and (dot or isinstance(declaration, descriptor_classes)):
                break
            scope = scope.rpartition(".")[0]
        full_name = _join_name(scope, name) if first_component else name[1:]
        declaration = self._declarations.get(full_name)
        return (full_name, declaration) if isinstance(declaration, descriptor_classes) else None

    def resolve_type(self, name: str, referrer: str, *descriptor_classes: type) -> tuple[str, Any]:
        """Return the absolute name and the declaration of a type that a field or method names."""
        name_and_declaration = self.find(name, referrer.rpartition(".")[0], descriptor_classes)
        if name_and_declaration is None:
            advice = "Declare it, or import its file and add a reference to that schema"
            raise invalid_protobuf_error(
                f"'{referrer}'", f"the type {short_repr(name)} is unknown. {advice}"
            )
        return f".{name_and_declaration[0]}", name_and_declaration[1]


def resolve_types(file: FileDescriptorProto, name_resolver: ProtoNameResolver) -> None:
    """Replace the type names in a file descriptor by full names, and mark fields as enum or message."""
    for name, declaration in iterate_declarations(file):
        if isinstance(declaration, FieldDescriptorProto):
            if declaration.type == declaration.TYPE_GROUP:
                raise invalid_protobuf_error(f"'{name}'", GROUPS_UNSUPPORTED)
            if declaration.type_name:
                descriptor_classes = (DescriptorProto, EnumDescriptorProto)
                declaration.type_name, target = name_resolver.resolve_type(
                    declaration.type_name, name, *descriptor_classes
                )
                is_message = isinstance(target, DescriptorProto)
                declaration.type = declaration.TYPE_MESSAGE if is_message else declaration.TYPE_ENUM
                is_map = is_message and target.options.map_entry
                if is_map and declaration.label != declaration.LABEL_REPEATED:
                    raise invalid_protobuf_error(
                        f"'{name}'", "only a map field may have a map's entry as its type"
                    )
            if declaration.extendee:
                declaration.extendee, _ = name_resolver.resolve_type(
                    declaration.extendee, name, DescriptorProto
                )
        elif isinstance(declaration, MethodDescriptorProto):
            declaration.input_type, _ = name_resolver.resolve_type(
                declaration.input_type, name, DescriptorProto
            )
            declaration.output_type, _ = name_resolver.resolve_type(
                declaration.output_type, name, DescriptorProto
            )


def check_numbers_names_and_maps(file: FileDescriptorProto) -> None:
    """Raise InvalidSchema if a .proto file has duplicate or reserved numbers or names, or a bad map."""
    for name, declaration in iterate_declarations(file):
        if isinstance(declaration, DescriptorProto):
            ranges = [
                (number_range.start, number_range.end)
                for number_range in declaration.reserved_range
            ]
            ranges += [(span.start, span.end) for span in declaration.extension_range]
            _check_member_names_and_numbers(
                name, declaration.field, ranges, declaration.reserved_name, aliases=False
            )
            if declaration.options.map_entry:
                _check_map_entry(name, declaration)
        elif isinstance(declaration, EnumDescriptorProto):
            ranges = [(span.start, span.end + 1) for span in declaration.reserved_range]
            can_have_aliases = declaration.options.allow_alias
            _check_member_names_and_numbers(
                name, declaration.value, ranges, declaration.reserved_name, aliases=can_have_aliases
            )
        elif (
            isinstance(declaration, FieldDescriptorProto)
            and declaration.number in _RESERVED_FIELD_NUMBERS
        ):
            raise invalid_protobuf_error(
                f"'{name}'", "Protobuf reserves 19000 to 19999. Use another number"
            )


def _check_member_names_and_numbers(
    type_name: str,
    members: Iterable[Any],
    ranges: list[tuple[int, int]],
    reserved_names: Iterable[str],
    *,
    aliases: bool,
) -> None:
    reserved_name_set = set(reserved_names)
    labelled_number_ranges = [
        (start, end, "a reserved or extension range") for start, end in ranges
    ]
    for member in members:
        if member.name in reserved_name_set:
            raise invalid_protobuf_error(
                f"'{type_name}.{member.name}'", "the name is reserved. Use another name"
            )
        labelled_number_ranges.append(
            (member.number, member.number + 1, "a value" if aliases else f"'{member.name}'")
        )
    for (_, end, first_label), (start, _, second_label) in pairwise(sorted(labelled_number_ranges)):
        if start < end and not first_label == second_label == "a value":
            problem = f"the number {start} belongs to both {first_label} and {second_label}. Use another number"
            raise invalid_protobuf_error(f"'{type_name}'", problem)


def _check_map_entry(name: str, entry: DescriptorProto) -> None:
    fields = [(field.name, field.number, field.label) for field in entry.field]
    optional = FieldDescriptorProto.LABEL_OPTIONAL
    if fields != [("key", 1, optional), ("value", 2, optional)] or entry.nested_type:
        raise invalid_protobuf_error(
            f"'{name}'", "a map's entry must have only the fields key = 1 and value = 2"
        )
    if entry.field[0].type not in _MAP_KEY_TYPES:
        raise invalid_protobuf_error(
            f"'{name}'", "the key of a map must be an integer, a bool or a string"
        )


def build_pool(file: FileDescriptorProto, imports: Mapping[str, LinkedProtoFile]) -> DescriptorPool:
    """Return a new descriptor pool with the file and its imports.

    The protobuf library validates the file as it is added. Raises InvalidSchema.
    """
    pool = DescriptorPool()
    try:
        for name, imported_file in imports.items():
            # Of several values of a field, the last one counts, so this renames the file.
            new_name = FileDescriptorProto(name=name).SerializeToString()
            pool.AddSerializedFile(imported_file.descriptor.SerializeToString() + new_name)
        pool.AddSerializedFile(file.SerializeToString())
    except (TypeError, ValueError) as error:
        problem = str(error).removeprefix("Couldn't build proto file into descriptor pool: ")
        raise InvalidSchema(f"The Protobuf schema is invalid: {shorten(problem)}.") from None
    return pool


def _join_name(scope: str, name: str) -> str:
    return f"{scope}.{name}" if scope else name
