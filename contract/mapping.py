"""Writes the functions that turn dataclasses into protobuf messages and back, as plain typed Python.

`contract/mapping_table.py` says which dataclass is which message. Fields of the same name belong
together, and how one is converted follows from its annotation:

| dataclass | message |
|---|---|
| number, text, bytes, enum, `NewType` of one | the same |
| `x`, an identity of 128 bits | `x_high`, `x_low` |
| `X | None` | optional field |
| `tuple[X, ...]`, `frozenset[X]` | repeated field |
| `tuple[tuple[K, X], ...]`, `Mapping[K, X]` | repeated message of two fields, in this order |
| `Mapping[K, X]` of dataclasses X that have their key | repeated message, ascending by key |
| dataclass | its message; or its fields, where the message has them itself |
| union of dataclasses | oneof; each member is the field of its name |

For `proto/a/v1/b.proto` the result is `a/v1/b_mapping.py`, beside the generated messages.

python -m contract.mapping
"""

from __future__ import annotations

import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from enum import Enum
from importlib import import_module
from pathlib import Path
from textwrap import indent
from types import NoneType, UnionType
from typing import (
    Any,
    Final,
    NewType,
    assert_never,
    cast,
    get_args,
    get_origin,
    get_type_hints,
)

from contract.mapping_table import BY_HAND, FLAGS, MAPPED, NAMES, ZEROS, Mapped
from replication.types import join_128_bits, split_128_bits

ROOT: Final = Path(__file__).parents[1]
_ELSEWHERE: Final = {
    "streamlog/v1/access_service.proto": "streamlog.model.access.access_mapping",
    "streamlog/v1/group_service.proto": "streamlog.groups.group_mapping",
}
"""`streamlog.v1` is public and holds only stubs, so these mappings go beside their dataclasses."""
COLLECTIONS: Final = {tuple: "tuple", frozenset: "frozenset", Mapping: "dict"}

Both = tuple[str, str]
"""This pair holds statements that write VALUE to FIELD, and an expression that reads FIELD."""


class Unmapped(Exception):
    """A field exists in only a dataclass or its message, and the table does not list it."""


def snake(name: str) -> str:
    """Convert a name such as `VoteRequest` to `vote_request`."""
    return re.sub(r"(?<=[a-z])(?=[A-Z])", "_", name).lower()


def put(both: Both, value: str, field: str) -> Both:
    """Substitute expressions for VALUE and FIELD."""
    write, read = (each.replace("VALUE", value).replace("FIELD", field) for each in both)
    return write, read


def module_of(file: str, ending: str = "mapping") -> str:
    """Return the name of the module that is generated from a .proto file."""
    beside = f"{file.removesuffix('.proto').replace('/', '.')}_{ending}"
    return _ELSEWHERE.get(file, beside) if ending == "mapping" else beside


def is_record(of: Any) -> bool:
    """Return whether a type is a dataclass or a NamedTuple."""
    return is_dataclass(of) or hasattr(of, "_fields")


def hints_of(record: Any) -> dict[str, Any]:
    """Return the annotations of a record's fields, in the constructor's order."""
    names = [field.name for field in fields(record)] if is_dataclass(record) else record._fields
    hints = get_type_hints(record)
    return {name: hints[name] for name in names}


def key_path(key: Any, record: Any) -> str:
    """Return the path of a record's key, which is its first field of the key's type."""
    for name, of in hints_of(record).items():
        if of is key:
            return f".{name}"
        if is_record(of) and (inner := key_path(key, of)):
            return f".{name}{inner}"
    return ""


def place_of(thing: Any) -> tuple[str, str]:
    """Return the module and name of a type or function. A union is named by its variable."""
    if not isinstance(thing, UnionType):
        return thing.__module__, thing.__name__
    module = get_args(thing)[0].__module__
    return module, next(name for name, of in vars(sys.modules[module]).items() if of is thing)


def places_of(message: Any, around: str) -> dict[str, tuple[str, Any]]:
    """Return a message's fields by name, each with the message's path. The two halves of an
    identity count as one field.
    """
    return {re.sub("_high$|_low$", "", field.name): (around, field) for field in message.fields}


class Module:
    """A module holds the functions for one .proto file. It works on protobuf's descriptors."""

    def __init__(self, name: str) -> None:
        self._file = import_module(module_of(name, "pb2")).DESCRIPTOR
        self._mapped = {mapped.value: mapped for mapped in MAPPED[name]}
        self._by_hand = BY_HAND.get(name, {})
        self._imports: dict[str, dict[str, None]] = defaultdict(dict)
        self._functions: dict[str, str] = {}

    def text(self) -> str:
        """Return the module's source."""
        for value, mapped in self._mapped.items():
            self._add(value, self._file.message_types_by_name[mapped.message or value.__name__])
        package, _, messages = module_of(self._file.name, "pb2").rpartition(".")
        self._imports[package][f"{messages} as pb"] = None
        parts = [
            f'"""Dataclasses to and from the messages of proto/{self._file.name}.\n',
            'Generated by contract/mapping.py; not to be edited.\n"""\n',
            "from __future__ import annotations\n",
            *(f"from {module} import {', '.join(of)}" for module, of in self._imports.items()),
            *(function for _, function in sorted(self._functions.items())),
        ]
        source = "\n".join(parts)
        for step in (["check", "--select=I,F401", "--fix"], ["format"]):
            ruff = [sys.executable, "-m", "ruff", *step, "--quiet", "--stdin-filename=a.py", "-"]
            source = subprocess.run(ruff, input=source, stdout=-1, text=True, check=True).stdout
        return source

    def _use(self, thing: Any) -> str:
        """Import a type or function, and return its name."""
        module, name = place_of(thing)
        self._imports[module][name] = None
        return name

    def _add(self, value: Any, message: Any, outer: Mapping[str, Any] | None = None) -> None:
        """Write the functions of a pair. `outer` holds the fields of the enclosing message."""
        name, pb, union = self._use(value), f"pb.{message.name}", isinstance(value, UnionType)
        to_proto, from_proto = f"{snake(name)}_to_proto", f"{snake(name)}_from_proto"
        if to_proto in self._functions:
            return
        mapped, outer = self._mapped.get(value, Mapped(value)), outer or {}
        write, read = self._oneof(value, message) if union else self._record(mapped, message, outer)
        if value in self._mapped:
            self._functions[to_proto] = (
                f"def {to_proto}(value: {name}, message: {pb} | None = None) -> {pb}:\n"
                f'    """Fills the message, or a new one."""\n'
                f"    if message is None:\n        message = {pb}()\n"
                f"{indent(write, '    ')}\n    return message"
            )
        else:  # A part is only ever written into the message that contains it.
            self._functions[to_proto] = (
                f"def {to_proto}(value: {name}, message: {pb}) -> None:\n"
                f'    """Fills the message."""\n'
                f"{indent(write, '    ')}"
            )
        if not mapped.read:
            given = "".join(f", {field}: {self._use(of)}" for field, of in outer.items())
            self._functions[from_proto] = (
                f"def {from_proto}(message: {pb}{given}) -> {name}{' | None' * union}:\n"
                f'    """The inverse{"; None: of a kind that is not known" * union}."""\n'
                f"{indent(read, '    ')}"
            )

    def _oneof(self, union: Any, message: Any) -> Both:
        """Map a union to a oneof. Its members also get the fields beside the oneof."""
        (oneof,), members = message.oneofs, {snake(of.__name__): of for of in get_args(union)}
        if odd := members.keys() ^ {field.name for field in oneof.fields}:
            raise Unmapped(f"only the union or only {message.full_name} has {sorted(odd)}")
        beside = [field.name for field in message.fields if not field.containing_oneof]
        outer = {name: hints_of(get_args(union)[0])[name] for name in beside}
        given = "".join(f", {self._use(of)}(message.{name})" for name, of in outer.items())
        write = [*(f"message.{name} = value.{name}" for name in outer), "match value:"]
        read = [f'match message.WhichOneof("{oneof.name}"):']
        for field in oneof.fields:
            name, member = field.name, members[field.name]
            self._add(member, field.message_type, outer)
            write.append(f"    case {self._use(member)}():")
            write.append(f"        {name}_to_proto(value, message.{name})")
            read.append(f'    case "{name}":')
            read.append(f"        return {name}_from_proto(message.{name}{given})")
        write.append(f"    case _:\n        {self._use(assert_never)}(value)")
        read.append("    case _:\n        return None")
        return "\n".join(write), "\n".join(read)

    def _record(self, mapped: Mapped, message: Any, outer: Mapping[str, Any]) -> Both:
        """Map a record field by field, including parts that have no message of their own."""
        places, without = places_of(message, "message"), mapped.without.split()
        if mapped.inside:
            inner = places.pop(mapped.inside)[1].message_type
            places |= places_of(inner, f"message.{mapped.inside}")
        left, lines = places.keys() - {*without, *FLAGS.values()}, []

        def make(record: Any, prefix: str = "") -> str:
            """Add the statements that write a record, and return the expression that reads it."""
            arguments, keyword = [], ""
            for name, of in hints_of(record).items():
                path = f"{prefix}{name}"
                names = [*NAMES.get(path, NAMES.get(name, "")).split(), name]
                place = next((each for each in names if each in places), None)
                if name in without:
                    keyword = "{}="  # as all that follow
                    continue
                if name in outer:
                    read = name
                elif place:
                    left.discard(place)
                    around, field = places[place]
                    write, read = put(self._field(of, field), f"value.{path}", f"{around}.{place}")
                    lines.append(write)
                elif is_record(of):
                    read = make(of, f"{path}.")
                else:
                    raise Unmapped(f"{message.full_name} has no {path}")
                arguments.append(keyword.format(name) + read)
            maker = (mapped.make or record) if record is mapped.value else record
            return f"{self._use(maker)}({', '.join(arguments)})"

        read = f"return {make(mapped.value)}"
        if left:
            raise Unmapped(f"the dataclass {mapped.value.__name__} has no {sorted(left)}")
        if not any(re.match(r"message[^(]* = |\w+_to_proto", line) for line in lines):
            lines.insert(0, "message.SetInParent()")  # it is there even when it is empty
        return "\n".join(lines), read

    def _field(self, of: Any, field: Any) -> Both:
        """Map a field that has the given annotation."""
        if of in self._by_hand:
            to_proto, from_proto = map(self._use, self._by_hand[of])
            return f"FIELD.extend({to_proto}(VALUE))", f"{from_proto}(FIELD)"
        if NoneType in get_args(of):
            write, read = self._field(get_args(of)[0], field)
            if flag := FLAGS.get(field.name):
                write = write.replace("VALUE", "VALUE or ()")
                told = f"message.{flag} = VALUE is not None"
                return f"{told}\n{write}", f"{read} if message.{flag} else None"
            read = f'{read} if message.HasField("{field.name}") else None'
            return f"if VALUE is not None:\n    {write}", read
        if get_origin(of) in COLLECTIONS:
            return self._collection(COLLECTIONS[get_origin(of)], get_args(of), field)
        if field.message_type:
            return self._part(of, field.message_type)
        made = f"{self._use(of)}(%s)" if isinstance(of, NewType) or issubclass(of, Enum) else "%s"
        if field.name.endswith("_low"):
            write = f"FIELD_high, FIELD_low = {self._use(split_128_bits)}(VALUE)"
            return write, made % f"{self._use(join_128_bits)}(FIELD_high, FIELD_low)"
        if field.enum_type:
            number = f'{self._use(cast)}("pb.{field.enum_type.name}", VALUE.value)'
            return f"FIELD = {number}", made % "FIELD"
        if field.name in ZEROS:
            zero = ZEROS[field.name]
            return f"FIELD = 0 if VALUE == {zero} else VALUE", made % f"FIELD or {zero}"
        return "FIELD = VALUE", made % "FIELD"

    def _part(self, record: Any, message: Any) -> Both:
        """Map a record that has its own functions, here or in the module of another file."""
        mapped = self._mapped.get(record)
        write, read = (f"{snake(record.__name__)}_{way}_proto" for way in ("to", "from"))
        if message.file.name == self._file.name:
            self._add(record, message)
        else:
            self._imports[module_of(message.file.name)] |= {write: None, read: None}
        if mapped and mapped.read:
            read = self._use(mapped.read)
        return f"{write}(VALUE, FIELD)", f"{read}(FIELD)"

    def _collection(self, kind: str, held: tuple[Any, ...], field: Any) -> Both:
        """Map a collection, in its own order if it has one, or else in ascending order."""
        item = held[1] if kind == "dict" else held[0]
        if not field.message_type:
            items = f"map({self._use(item)}, FIELD)" if isinstance(item, NewType) else "FIELD"
            values = "sorted(VALUE)" if kind == "frozenset" else "VALUE"
            return f"FIELD.extend({values})", f"{kind}({items})"
        if is_record(item):
            name = snake(item.__name__)
            write, read = put(self._part(item, field.message_type), name, "FIELD.add()")
            items = f"map({read.partition('(')[0]}, FIELD)"
            if kind != "dict":
                return f"for {name} in VALUE:\n    {write}", f"{kind}({items})"
            read = f"{{each{key_path(held[0], item)}: each for each in {items}}}"
            return f"for _, {name} in sorted(VALUE.items()):\n    {write}", read
        pair = held if kind == "dict" else get_args(item)
        parts = zip(("first", "second"), pair, field.message_type.fields, strict=True)
        (write_1, read_1), (write_2, read_2) = (
            put(self._field(of, part), name, f"item.{part.name}") for name, of, part in parts
        )
        write = f"    item = FIELD.add()\n    {write_1}\n    {write_2}"
        if kind == "dict":
            write = f"for first, second in sorted(VALUE.items()):\n{write}"
            return write, f"{{{read_1}: {read_2} for item in FIELD}}"
        write = f"for first, second in VALUE:\n{write}"
        return write, f"{kind}(({read_1}, {read_2}) for item in FIELD)"


def modules() -> dict[Path, str]:
    """Return the source of each generated module, by path."""
    return {
        ROOT / f"{module_of(name).replace('.', '/')}.py": Module(name).text() for name in MAPPED
    }


if __name__ == "__main__":
    for path, text in modules().items():
        path.write_text(text)
