"""Parses a .proto file into a FileDescriptorProto, by recursive descent.

The result has the names of types as they were written, and all options are still uninterpreted.
Declarations come out in protoc's order, because the message indexes of a payload count them.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from google.protobuf.descriptor_pb2 import (
    EDITION_2023,
    DescriptorProto,
    EnumDescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
    ServiceDescriptorProto,
)

from streamlog.schemas.protobuf.tokens import Tokens, quoted

NESTING_MAX: Final = 31
"""The deepest nesting of messages, and of braces in an option. protoc limits messages alike."""
FIELD_NUMBER_MAX: Final = 2**29 - 1
ENUM_NUMBER_MAX: Final = 2**31 - 1
SCALARS: Final = {
    name.removeprefix("TYPE_").lower(): number
    for name, number in FieldDescriptorProto.Type.items()
    if name not in ("TYPE_MESSAGE", "TYPE_ENUM", "TYPE_GROUP")
}
LABELS: Final = {
    "optional": FieldDescriptorProto.LABEL_OPTIONAL,
    "required": FieldDescriptorProto.LABEL_REQUIRED,
    "repeated": FieldDescriptorProto.LABEL_REPEATED,
}
NO_GROUPS: Final = "groups are not supported. Use a nested message"
ONLY_2023: Final = "only edition 2023 is supported. Use it, or proto2 or proto3"


def parse_file(text: str) -> FileDescriptorProto:
    """Return the descriptor of a .proto file, or raise `InvalidSchema`."""
    return _Parser(text).file()


def camel_case(name: str) -> str:
    """Return the JSON name that a field has by default."""
    first, *others = name.split("_")
    return first + "".join(part[:1].upper() + part[1:] for part in others)


def entry_name(field_name: str) -> str:
    """Return the name of the message that holds a key and a value of a map field."""
    return camel_case(f"_{field_name}") + "Entry"


class _Parser:
    def __init__(self, text: str) -> None:
        self._tokens = Tokens(text)
        self._file = FileDescriptorProto()

    def file(self) -> FileDescriptorProto:
        tokens, file = self._tokens, self._file
        if tokens.text in ("syntax", "edition"):
            self._syntax()
        while tokens.kind != "end":
            if tokens.accept("import"):
                if tokens.accept("public"):
                    file.public_dependency.append(len(file.dependency))
                elif tokens.accept("weak"):
                    file.weak_dependency.append(len(file.dependency))
                file.dependency.append(tokens.string())
                tokens.expect(";")
            elif not file.package and tokens.accept("package"):
                if tokens.text == ".":
                    raise tokens.unexpected("a name")
                file.package = tokens.dotted_name()
                tokens.expect(";")
            elif tokens.accept("message"):
                self._message(file.message_type.add(), 1)
            elif tokens.accept("enum"):
                self._enum(file.enum_type.add())
            elif tokens.accept("service"):
                self._service(file.service.add())
            elif tokens.accept("extend"):
                self._extend(file)
            elif not self._option_statement(file):
                raise tokens.unexpected("a declaration, such as 'message' or 'enum'")
        return file

    def _syntax(self) -> None:
        tokens = self._tokens
        keyword = tokens.take()
        tokens.expect("=")
        value = tokens.string()
        if keyword == "edition":
            if value != "2023":
                raise tokens.error(ONLY_2023)
            self._file.syntax, self._file.edition = "editions", EDITION_2023
        elif value == "proto3":
            self._file.syntax = value
        elif value != "proto2":
            raise tokens.error("the syntax must be proto2 or proto3")
        tokens.expect(";")

    def _body(self, owner: Any) -> Iterator[None]:
        """Yield once for each statement between braces, for the caller to parse.

        The options of the `owner` are parsed here instead.
        """
        self._tokens.expect("{")
        while not self._tokens.accept("}"):
            if self._tokens.kind == "end":
                raise self._tokens.unexpected("'}'")
            if not self._option_statement(owner):
                yield

    def _message(self, message: DescriptorProto, depth: int) -> None:
        tokens = self._tokens
        if depth > NESTING_MAX:
            raise tokens.error(f"messages are nested deeper than the limit of {NESTING_MAX} levels")
        message.name = tokens.word()
        for _ in self._body(message):
            if tokens.accept("message"):
                self._message(message.nested_type.add(), depth + 1)
            elif tokens.accept("enum"):
                self._enum(message.enum_type.add())
            elif tokens.accept("extend"):
                self._extend(message)
            elif tokens.accept("oneof"):
                index = len(message.oneof_decl)
                for _ in self._body(message.oneof_decl.add(name=tokens.word())):
                    self._field(message.field.add(oneof_index=index))
                if not message.field or not _is_in_oneof(message.field[-1], index):
                    raise tokens.error("the oneof before this place needs at least one field")
            elif tokens.accept("reserved"):
                self._reserved(message, 1, FIELD_NUMBER_MAX, end_offset=1)
            elif tokens.accept("extensions"):
                self._extension_ranges(message)
            elif tokens.text == "map" and tokens.peek() == "<":
                self._map_field(message)
            else:
                self._field(message.field.add())
        _add_synthetic_oneofs(message)

    def _field(self, field: FieldDescriptorProto) -> None:
        tokens, syntax = self._tokens, self._file.syntax
        field.label = LABELS.get(tokens.text, field.LABEL_OPTIONAL)
        if tokens.text in LABELS:
            if field.HasField("oneof_index"):
                raise tokens.error("a field of a oneof must not have a label")
            if syntax == "editions" and tokens.text != "repeated":
                raise tokens.error("an edition has only the label 'repeated'")
            if tokens.take() == "optional" and syntax == "proto3":
                field.proto3_optional = True
        elif not syntax and not field.HasField("oneof_index"):
            raise tokens.unexpected("optional, required or repeated, which proto2 needs")
        if tokens.text == "group":
            raise tokens.error(NO_GROUPS)
        self._type(field)
        self._name_and_number(field)

    def _map_field(self, message: DescriptorProto) -> None:
        tokens = self._tokens
        entry = message.nested_type.add()
        entry.options.map_entry = True
        tokens.take()
        for number, (name, before) in enumerate((("key", "<"), ("value", ",")), 1):
            tokens.expect(before)
            self._type(entry.field.add(name=name, number=number, label=LABELS["optional"]))
        tokens.expect(">")
        field = message.field.add(label=LABELS["repeated"])
        self._name_and_number(field)
        field.type_name = entry.name = entry_name(field.name)

    def _type(self, field: FieldDescriptorProto) -> None:
        name = self._tokens.dotted_name()
        if name in SCALARS:
            field.type = SCALARS[name]
        else:
            field.type_name = name

    def _name_and_number(self, field: FieldDescriptorProto) -> None:
        tokens = self._tokens
        field.name = tokens.word()
        tokens.expect("=")
        field.number = tokens.integer(1, FIELD_NUMBER_MAX)
        for _ in self._bracketed():
            if tokens.accept("default"):
                tokens.expect("=")
                field.default_value = self._default(field)
            elif tokens.accept("json_name"):
                tokens.expect("=")
                field.json_name = tokens.string()
            else:
                self._option(field)
        tokens.expect(";")

    def _default(self, field: FieldDescriptorProto) -> str:
        tokens = self._tokens
        if field.type_name or field.type == field.TYPE_BOOL:
            return tokens.word()
        if field.type == field.TYPE_STRING:
            return tokens.string()
        if field.type == field.TYPE_BYTES:
            return quoted(tokens.string_bytes())[1:-1]
        if field.type in (field.TYPE_FLOAT, field.TYPE_DOUBLE):
            sign = "-" * tokens.accept("-")
            if tokens.text[:2] in ("0x", "0X"):
                return sign + str(tokens.integer(0, 2**64 - 1))
            if tokens.text in ("inf", "nan"):
                return sign + tokens.take()
            if tokens.kind != "number":
                raise tokens.unexpected("a number")
            return sign + repr(float(tokens.take().rstrip("fF")))
        name = FieldDescriptorProto.Type.Name(field.type)
        bound = 1 << int(name[-2:])
        if name.startswith(("TYPE_U", "TYPE_FIXED")):
            return str(tokens.integer(0, bound - 1))
        return str(tokens.integer(-bound // 2, bound // 2 - 1))

    def _extend(self, owner: FileDescriptorProto | DescriptorProto) -> None:
        extendee = self._tokens.dotted_name()
        self._tokens.expect("{")
        while not self._tokens.accept("}"):
            self._field(owner.extension.add(extendee=extendee))

    def _enum(self, enum: EnumDescriptorProto) -> None:
        tokens = self._tokens
        enum.name = tokens.word()
        for _ in self._body(enum):
            if tokens.accept("reserved"):
                self._reserved(enum, -ENUM_NUMBER_MAX - 1, ENUM_NUMBER_MAX, end_offset=0)
                continue
            value = enum.value.add(name=tokens.word())
            tokens.expect("=")
            value.number = tokens.integer(-ENUM_NUMBER_MAX - 1, ENUM_NUMBER_MAX)
            for _ in self._bracketed():
                self._option(value)
            tokens.expect(";")

    def _service(self, service: ServiceDescriptorProto) -> None:
        tokens = self._tokens
        service.name = tokens.word()
        for _ in self._body(service):
            tokens.expect("rpc")
            method = service.method.add(name=tokens.word())
            tokens.expect("(")
            if tokens.accept("stream"):
                method.client_streaming = True
            method.input_type = tokens.dotted_name()
            for text in (")", "returns", "("):
                tokens.expect(text)
            if tokens.accept("stream"):
                method.server_streaming = True
            method.output_type = tokens.dotted_name()
            tokens.expect(")")
            if not tokens.accept(";"):
                for _ in self._body(method):
                    raise tokens.unexpected("'option' or '}'")

    def _reserved(self, owner: Any, lowest: int, highest: int, *, end_offset: int) -> None:
        """Read reserved names or numbers. Only a message's ranges have exclusive ends."""
        tokens = self._tokens
        for _ in self._separated():
            if tokens.kind in ("string", "word"):
                owner.reserved_name.append(
                    tokens.word() if tokens.kind == "word" else tokens.string()
                )
            else:
                start, last = self._range(lowest, highest)
                owner.reserved_range.add(start=start, end=last + end_offset)
        tokens.expect(";")

    def _extension_ranges(self, message: DescriptorProto) -> None:
        for _ in self._separated():
            start, last = self._range(1, FIELD_NUMBER_MAX)
            message.extension_range.add(start=start, end=last + 1)
        for _ in self._bracketed():
            # These options only guide the compiler, which leaves them out of generated code too.
            self._option(DescriptorProto.ExtensionRange())
        self._tokens.expect(";")

    def _range(self, lowest: int, highest: int) -> tuple[int, int]:
        start = self._tokens.integer(lowest, highest)
        if not self._tokens.accept("to"):
            return start, start
        return start, highest if self._tokens.accept("max") else self._tokens.integer(
            start, highest
        )

    def _separated(self) -> Iterator[None]:
        """Yield once for each item of a comma-separated list, for the caller to parse."""
        yield
        while self._tokens.accept(","):
            yield

    def _bracketed(self) -> Iterator[None]:
        """Yield once for each item of an optional list in square brackets, for the caller to parse."""
        if self._tokens.accept("["):
            yield from self._separated()
            self._tokens.expect("]")

    def _option_statement(self, owner: Any) -> bool:
        """Read an option or an empty statement, if one is next."""
        if self._tokens.accept("option"):
            self._option(owner)
            self._tokens.expect(";")
            return True
        return self._tokens.accept(";")

    def _option(self, owner: Any) -> None:
        tokens = self._tokens
        option = owner.options.uninterpreted_option.add()
        while not option.name or tokens.accept("."):
            if len(option.name) == NESTING_MAX:
                raise tokens.error(f"an option's name exceeds the limit of {NESTING_MAX} parts")
            if tokens.accept("("):
                option.name.add(name_part=tokens.dotted_name(), is_extension=True)
                tokens.expect(")")
            else:
                option.name.add(name_part=tokens.word(), is_extension=False)
        tokens.expect("=")
        if tokens.kind == "string":
            option.string_value = tokens.string_bytes()
        elif tokens.accept("{"):
            option.aggregate_value = self._aggregate()
        else:
            sign = "-" * tokens.accept("-")
            if tokens.kind not in ("word", "number"):
                raise tokens.unexpected("the option's value")
            option.identifier_value = sign + tokens.take()

    def _aggregate(self) -> str:
        """Read up to the closing brace, and return what lies before it with uniform spacing."""
        tokens = self._tokens
        parts: list[str] = []
        closers = ["}"]
        while True:
            if tokens.text in ("{", "<", "["):
                closers.append({"{": "}", "<": ">", "[": "]"}[tokens.text])
            elif tokens.text in ("}", ">", "]", "") and tokens.text != (closer := closers.pop()):
                raise tokens.unexpected(f"'{closer}'")
            if len(closers) > NESTING_MAX:
                raise tokens.error(f"an option is nested deeper than the limit of {NESTING_MAX}")
            kind, text = tokens.kind, tokens.take()
            if not closers:
                return "".join(parts).strip()
            is_joined = (kind, tokens.text) == ("word", ".") or (text, tokens.kind) == (".", "word")
            parts.append(text if is_joined or text == "-" or tokens.text == ":" else f"{text} ")


def _is_in_oneof(field: FieldDescriptorProto, index: int) -> bool:
    return field.HasField("oneof_index") and field.oneof_index == index


def _add_synthetic_oneofs(message: DescriptorProto) -> None:
    """Put each optional field of proto3 into a oneof of its own, as descriptors require."""
    names = {item.name for item in message.field} | {item.name for item in message.oneof_decl}
    for field in message.field:
        if field.proto3_optional:
            name = field.name if field.name.startswith("_") else f"_{field.name}"
            while name in names:
                name = f"X{name}"
            names.add(name)
            field.oneof_index = len(message.oneof_decl)
            message.oneof_decl.add(name=name)
