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

from streamlog.schemas.protobuf.tokens import TokenCursor, quote_literal

NESTING_MAX: Final = 31
"""The deepest nesting of messages, and of braces in an option. protoc limits messages alike."""
FIELD_NUMBER_MAX: Final = 2**29 - 1
ENUM_NUMBER_MAX: Final = 2**31 - 1
SCALAR_TYPES: Final = {
    name.removeprefix("TYPE_").lower(): number
    for name, number in FieldDescriptorProto.Type.items()
    if name not in ("TYPE_MESSAGE", "TYPE_ENUM", "TYPE_GROUP")
}
LABELS: Final = {
    "optional": FieldDescriptorProto.LABEL_OPTIONAL,
    "required": FieldDescriptorProto.LABEL_REQUIRED,
    "repeated": FieldDescriptorProto.LABEL_REPEATED,
}
GROUPS_UNSUPPORTED: Final = "groups are not supported. Use a nested message"
EDITION_UNSUPPORTED: Final = "only edition 2023 is supported. Use it, or proto2 or proto3"


def parse_file(text: str) -> FileDescriptorProto:
    """Return the descriptor of a .proto file, or raise `InvalidSchema`."""
    return _Parser(text).parse()


def camel_case(name: str) -> str:
    """Return the JSON name that a field has by default."""
    first_word, *later_words = name.split("_")
    return first_word + "".join(word[:1].upper() + word[1:] for word in later_words)


def map_entry_name(field_name: str) -> str:
    """Return the name of the message that holds a key and a value of a map field."""
    return camel_case(f"_{field_name}") + "Entry"


class _Parser:
    def __init__(self, text: str) -> None:
        self._tokens = TokenCursor(text)
        self._file = FileDescriptorProto()

    def parse(self) -> FileDescriptorProto:
        tokens = self._tokens
        file = self._file
        if tokens.text in ("syntax", "edition"):
            self._parse_syntax()
        while tokens.kind != "end":
            if tokens.accept("import"):
                if tokens.accept("public"):
                    file.public_dependency.append(len(file.dependency))
                elif tokens.accept("weak"):
                    file.weak_dependency.append(len(file.dependency))
                file.dependency.append(tokens.take_string())
                tokens.expect(";")
            elif not file.package and tokens.accept("package"):
                if tokens.text == ".":
                    raise tokens.unexpected_token_error("a name")
                file.package = tokens.take_dotted_name()
                tokens.expect(";")
            elif tokens.accept("message"):
                self._parse_message(file.message_type.add(), 1)
            elif tokens.accept("enum"):
                self._parse_enum(file.enum_type.add())
            elif tokens.accept("service"):
                self._parse_service(file.service.add())
            elif tokens.accept("extend"):
                self._parse_extend(file)
            elif not self._accept_option_statement(file):
                raise tokens.unexpected_token_error("a declaration, such as 'message' or 'enum'")
        return file

    def _parse_syntax(self) -> None:
        tokens = self._tokens
        keyword = tokens.take()
        tokens.expect("=")
        value = tokens.take_string()
        if keyword == "edition":
            if value != "2023":
                raise tokens.error(EDITION_UNSUPPORTED)
            self._file.syntax = "editions"
            self._file.edition = EDITION_2023
        elif value == "proto3":
            self._file.syntax = value
        elif value != "proto2":
            raise tokens.error("the syntax must be proto2 or proto3")
        tokens.expect(";")

    def _each_body_statement(self, descriptor: Any) -> Iterator[None]:
        """Step through a `{ … }` block, and yield at each statement for the caller to parse it.

        Option statements are not yielded. They are parsed here, and added to the descriptor `descriptor`.
        """
        self._tokens.expect("{")
        while not self._tokens.accept("}"):
            if self._tokens.kind == "end":
                raise self._tokens.unexpected_token_error("'}'")
            if not self._accept_option_statement(descriptor):
                yield

    def _parse_message(self, message: DescriptorProto, depth: int) -> None:
        tokens = self._tokens
        if depth > NESTING_MAX:
            raise tokens.error(f"messages are nested deeper than the limit of {NESTING_MAX} levels")
        message.name = tokens.take_word()
        for _ in self._each_body_statement(message):
            if tokens.accept("message"):
                self._parse_message(message.nested_type.add(), depth + 1)
            elif tokens.accept("enum"):
                self._parse_enum(message.enum_type.add())
            elif tokens.accept("extend"):
                self._parse_extend(message)
            elif tokens.accept("oneof"):
                oneof_index = len(message.oneof_decl)
                for _ in self._each_body_statement(message.oneof_decl.add(name=tokens.take_word())):
                    self._parse_field(message.field.add(oneof_index=oneof_index))
                if not message.field or not _is_in_oneof(message.field[-1], oneof_index):
                    raise tokens.error("the oneof before this place needs at least one field")
            elif tokens.accept("reserved"):
                self._parse_reserved(message, 1, FIELD_NUMBER_MAX, end_offset=1)
            elif tokens.accept("extensions"):
                self._parse_extension_ranges(message)
            elif tokens.text == "map" and tokens.peek() == "<":
                self._parse_map_field(message)
            else:
                self._parse_field(message.field.add())
        _add_synthetic_oneofs(message)

    def _parse_field(self, field: FieldDescriptorProto) -> None:
        tokens = self._tokens
        syntax = self._file.syntax
        field.label = LABELS.get(tokens.text, field.LABEL_OPTIONAL)
        if tokens.text in LABELS:
            if field.HasField("oneof_index"):
                raise tokens.error("a field of a oneof must not have a label")
            if syntax == "editions" and tokens.text != "repeated":
                raise tokens.error("an edition has only the label 'repeated'")
            if tokens.take() == "optional" and syntax == "proto3":
                field.proto3_optional = True
        elif not syntax and not field.HasField("oneof_index"):
            raise tokens.unexpected_token_error(
                "optional, required or repeated, which proto2 needs"
            )
        if tokens.text == "group":
            raise tokens.error(GROUPS_UNSUPPORTED)
        self._parse_field_type(field)
        self._parse_name_and_number(field)

    def _parse_map_field(self, message: DescriptorProto) -> None:
        tokens = self._tokens
        entry = message.nested_type.add()
        entry.options.map_entry = True
        tokens.take()
        for number, (name, preceding_token) in enumerate((("key", "<"), ("value", ",")), 1):
            tokens.expect(preceding_token)
            self._parse_field_type(
                entry.field.add(name=name, number=number, label=LABELS["optional"])
            )
        tokens.expect(">")
        field = message.field.add(label=LABELS["repeated"])
        self._parse_name_and_number(field)
        field.type_name = entry.name = map_entry_name(field.name)

    def _parse_field_type(self, field: FieldDescriptorProto) -> None:
        name = self._tokens.take_dotted_name()
        if name in SCALAR_TYPES:
            field.type = SCALAR_TYPES[name]
        else:
            field.type_name = name

    def _parse_name_and_number(self, field: FieldDescriptorProto) -> None:
        tokens = self._tokens
        field.name = tokens.take_word()
        tokens.expect("=")
        field.number = tokens.take_integer(1, FIELD_NUMBER_MAX)
        for _ in self._each_bracketed_item():
            if tokens.accept("default"):
                tokens.expect("=")
                field.default_value = self._parse_default(field)
            elif tokens.accept("json_name"):
                tokens.expect("=")
                field.json_name = tokens.take_string()
            else:
                self._parse_option(field)
        tokens.expect(";")

    def _parse_default(self, field: FieldDescriptorProto) -> str:
        tokens = self._tokens
        if field.type_name or field.type == field.TYPE_BOOL:
            return tokens.take_word()
        if field.type == field.TYPE_STRING:
            return tokens.take_string()
        if field.type == field.TYPE_BYTES:
            return quote_literal(tokens.take_string_bytes())[1:-1]
        if field.type in (field.TYPE_FLOAT, field.TYPE_DOUBLE):
            sign = "-" * tokens.accept("-")
            if tokens.text[:2] in ("0x", "0X"):
                return sign + str(tokens.take_integer(0, 2**64 - 1))
            if tokens.text in ("inf", "nan"):
                return sign + tokens.take()
            if tokens.kind != "number":
                raise tokens.unexpected_token_error("a number")
            return sign + repr(float(tokens.take().rstrip("fF")))
        type_name = FieldDescriptorProto.Type.Name(field.type)
        value_count = 1 << int(type_name[-2:])
        if type_name.startswith(("TYPE_U", "TYPE_FIXED")):
            return str(tokens.take_integer(0, value_count - 1))
        return str(tokens.take_integer(-value_count // 2, value_count // 2 - 1))

    def _parse_extend(self, enclosing_descriptor: FileDescriptorProto | DescriptorProto) -> None:
        extendee = self._tokens.take_dotted_name()
        self._tokens.expect("{")
        while not self._tokens.accept("}"):
            self._parse_field(enclosing_descriptor.extension.add(extendee=extendee))

    def _parse_enum(self, enum: EnumDescriptorProto) -> None:
        tokens = self._tokens
        enum.name = tokens.take_word()
        for _ in self._each_body_statement(enum):
            if tokens.accept("reserved"):
                self._parse_reserved(enum, -ENUM_NUMBER_MAX - 1, ENUM_NUMBER_MAX, end_offset=0)
                continue
            value = enum.value.add(name=tokens.take_word())
            tokens.expect("=")
            value.number = tokens.take_integer(-ENUM_NUMBER_MAX - 1, ENUM_NUMBER_MAX)
            for _ in self._each_bracketed_item():
                self._parse_option(value)
            tokens.expect(";")

    def _parse_service(self, service: ServiceDescriptorProto) -> None:
        tokens = self._tokens
        service.name = tokens.take_word()
        for _ in self._each_body_statement(service):
            tokens.expect("rpc")
            method = service.method.add(name=tokens.take_word())
            tokens.expect("(")
            if tokens.accept("stream"):
                method.client_streaming = True
            method.input_type = tokens.take_dotted_name()
            for text in (")", "returns", "("):
                tokens.expect(text)
            if tokens.accept("stream"):
                method.server_streaming = True
            method.output_type = tokens.take_dotted_name()
            tokens.expect(")")
            if not tokens.accept(";"):
                for _ in self._each_body_statement(method):
                    raise tokens.unexpected_token_error("'option' or '}'")

    def _parse_reserved(
        self, descriptor: Any, minimum: int, maximum: int, *, end_offset: int
    ) -> None:
        """Parse a `reserved` statement, and add its names or number ranges to the descriptor `descriptor`.

        `end_offset` is 1 for a message, whose stored ranges have exclusive ends, and 0 for an enum.
        """
        tokens = self._tokens
        for _ in self._each_list_item():
            if tokens.kind in ("string", "word"):
                descriptor.reserved_name.append(
                    tokens.take_word() if tokens.kind == "word" else tokens.take_string()
                )
            else:
                first_number, last_number = self._parse_range(minimum, maximum)
                descriptor.reserved_range.add(start=first_number, end=last_number + end_offset)
        tokens.expect(";")

    def _parse_extension_ranges(self, message: DescriptorProto) -> None:
        for _ in self._each_list_item():
            first_number, last_number = self._parse_range(1, FIELD_NUMBER_MAX)
            message.extension_range.add(start=first_number, end=last_number + 1)
        for _ in self._each_bracketed_item():
            # These options only guide the compiler, which leaves them out of generated code too.
            self._parse_option(DescriptorProto.ExtensionRange())
        self._tokens.expect(";")

    def _parse_range(self, minimum: int, maximum: int) -> tuple[int, int]:
        first_number = self._tokens.take_integer(minimum, maximum)
        if not self._tokens.accept("to"):
            return first_number, first_number
        return first_number, maximum if self._tokens.accept("max") else self._tokens.take_integer(
            first_number, maximum
        )

    def _each_list_item(self) -> Iterator[None]:
        """Yield once for each item of a comma-separated list, for the caller to parse."""
        yield
        while self._tokens.accept(","):
            yield

    def _each_bracketed_item(self) -> Iterator[None]:
        """Yield once for each item of an optional list in square brackets, for the caller to parse."""
        if self._tokens.accept("["):
            yield from self._each_list_item()
            self._tokens.expect("]")

    def _accept_option_statement(self, descriptor: Any) -> bool:
        """Read an option or an empty statement, if one is next."""
        if self._tokens.accept("option"):
            self._parse_option(descriptor)
            self._tokens.expect(";")
            return True
        return self._tokens.accept(";")

    def _parse_option(self, descriptor: Any) -> None:
        tokens = self._tokens
        option = descriptor.options.uninterpreted_option.add()
        while not option.name or tokens.accept("."):
            if len(option.name) == NESTING_MAX:
                raise tokens.error(f"an option's name exceeds the limit of {NESTING_MAX} parts")
            if tokens.accept("("):
                option.name.add(name_part=tokens.take_dotted_name(), is_extension=True)
                tokens.expect(")")
            else:
                option.name.add(name_part=tokens.take_word(), is_extension=False)
        tokens.expect("=")
        if tokens.kind == "string":
            option.string_value = tokens.take_string_bytes()
        elif tokens.accept("{"):
            option.aggregate_value = self._parse_aggregate_value()
        else:
            sign = "-" * tokens.accept("-")
            if tokens.kind not in ("word", "number"):
                raise tokens.unexpected_token_error("the option's value")
            option.identifier_value = sign + tokens.take()

    def _parse_aggregate_value(self) -> str:
        """Consume an option's `{ … }` value, and return the text inside with normalized spacing."""
        tokens = self._tokens
        parts: list[str] = []
        expected_closing_brackets = ["}"]
        while True:
            if tokens.text in ("{", "<", "["):
                expected_closing_brackets.append({"{": "}", "<": ">", "[": "]"}[tokens.text])
            elif tokens.text in ("}", ">", "]", "") and tokens.text != (
                closer := expected_closing_brackets.pop()
            ):
                raise tokens.unexpected_token_error(f"'{closer}'")
            if len(expected_closing_brackets) > NESTING_MAX:
                raise tokens.error(f"an option is nested deeper than the limit of {NESTING_MAX}")
            kind = tokens.kind
            text = tokens.take()
            if not expected_closing_brackets:
                return "".join(parts).strip()
            is_within_dotted_name = (kind, tokens.text) == ("word", ".") or (text, tokens.kind) == (
                ".",
                "word",
            )
            parts.append(
                text if is_within_dotted_name or text == "-" or tokens.text == ":" else f"{text} "
            )


def _is_in_oneof(field: FieldDescriptorProto, index: int) -> bool:
    return field.HasField("oneof_index") and field.oneof_index == index


def _add_synthetic_oneofs(message: DescriptorProto) -> None:
    """Put each optional field of proto3 into a oneof of its own, as descriptors require."""
    used_names = {field.name for field in message.field} | {
        oneof.name for oneof in message.oneof_decl
    }
    for field in message.field:
        if field.proto3_optional:
            name = field.name if field.name.startswith("_") else f"_{field.name}"
            while name in used_names:
                name = f"X{name}"
            used_names.add(name)
            field.oneof_index = len(message.oneof_decl)
            message.oneof_decl.add(name=name)
