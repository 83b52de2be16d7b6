"""Interprets the options of a .proto file, and turns interpreted options back into text.

An option that no imported file declares stays in the descriptor as it was written. Confluent's
registry accepts such options, and its converters write them. The text format always gets an empty
pool, so that it does not parse the contents of an `Any`.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from google.protobuf import text_format
from google.protobuf.descriptor_pb2 import (
    FieldDescriptorProto,
    FileDescriptorProto,
    UninterpretedOption,
)
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, EncodeError, Message

from streamlog.schemas.errors import shorten
from streamlog.schemas.protobuf.fields import message_class
from streamlog.schemas.protobuf.linking import ProtoNameResolver, iterate_declarations
from streamlog.schemas.protobuf.tokens import invalid_protobuf_error, quote_literal


def interpret_options(
    file: FileDescriptorProto, name_resolver: ProtoNameResolver, pool: DescriptorPool | None
) -> None:
    """Convert a file descriptor's options from their parsed text to typed fields.

    Call it twice: without a `pool` for the standard options, which affect how the pool is built, and
    then with the pool for the custom options that it declares.
    """
    for name, declaration in iterate_declarations(file):
        uninterpreted_options = list(declaration.options.uninterpreted_option)
        if not uninterpreted_options:
            continue
        interpreted_options = (
            _empty_options_from_pool(declaration.options, pool)
            if pool
            else type(declaration.options)()
        )
        unknown_options = []
        try:
            for option in uninterpreted_options:
                text = _to_text_format(
                    option, name, name_resolver, interpreted_options, custom=pool is not None
                )
                if text is None:
                    unknown_options.append(
                        UninterpretedOption.FromString(option.SerializeToString())
                    )
                else:
                    text_format.Merge(text, interpreted_options, descriptor_pool=DescriptorPool())
            serialized_options = interpreted_options.SerializeToString()
        except (text_format.Error, EncodeError, ValueError, TypeError) as error:
            problem = shorten(str(error).rpartition(" : ")[2].rstrip("."))
            raise invalid_protobuf_error(
                f"'{name or 'the file'}'", f"an option is invalid ({problem})"
            ) from None
        declaration.options.ClearField("uninterpreted_option")
        declaration.options.MergeFromString(serialized_options)
        declaration.options.uninterpreted_option.extend(unknown_options)


def _to_text_format(
    option: UninterpretedOption,
    scope: str,
    name_resolver: ProtoNameResolver,
    options: Message,
    *,
    custom: bool,
) -> str | None:
    """Return a parsed .proto option in Protobuf's text format, or None if its name is not known.

    Custom options are looked up only if `custom` is set.
    """
    path = []
    for part in option.name:
        if part.is_extension:
            name_and_declaration = (
                name_resolver.find(part.name_part, scope, (FieldDescriptorProto,))
                if custom
                else None
            )
            if name_and_declaration is None:
                return None
            path.append(f"[{name_and_declaration[0]}]")
        elif path or _is_standard_option(part.name_part, options):
            path.append(part.name_part)
        else:
            return None
    return f"{' { '.join(path)}: {_uninterpreted_value_text(option)}{' }' * (len(path) - 1)}"


def _is_standard_option(name: str, options: Message) -> bool:
    return name in options.DESCRIPTOR.fields_by_name and name != "uninterpreted_option"


def _empty_options_from_pool(options: Message, pool: DescriptorPool) -> Any:
    """Return an empty options message of the same type, which accepts the pool's custom options."""
    try:
        return message_class(pool.FindMessageTypeByName(options.DESCRIPTOR.full_name))()
    except KeyError:
        return type(options)()


def format_options(declaration: Any, pool: DescriptorPool) -> list[str]:
    """Return a declaration's options, each as `name = value`."""
    if not declaration.HasField("options"):
        return []
    options = _empty_options_from_pool(declaration.options, pool)
    try:
        options.MergeFromString(declaration.options.SerializePartialToString())
    except DecodeError:
        raise invalid_protobuf_error(
            f"'{declaration.name}'", "the bytes of an option are damaged"
        ) from None
    texts = list(_format_interpreted_options(options))
    for option in declaration.options.uninterpreted_option:
        parts = (
            f"({part.name_part})" if part.is_extension else str(part.name_part)
            for part in option.name
        )
        texts.append(f"{'.'.join(parts)} = {_uninterpreted_value_text(option)}")
    return texts


def _format_interpreted_options(options: Message) -> Iterator[str]:
    for field, values in options.ListFields():
        if field.name == "uninterpreted_option":
            continue
        name = f"({field.full_name})" if field.is_extension else field.name
        is_single = isinstance(values, Message | str | bytes | int | float)
        for value in [values] if is_single else values:
            if isinstance(value, Message):
                body = text_format.MessageToString(
                    value, as_one_line=True, as_utf8=False, descriptor_pool=DescriptorPool()
                )
                yield f"{name} = {{ {body} }}"
            elif isinstance(value, str | bytes):
                yield f"{name} = {quote_literal(value)}"
            elif field.enum_type and value in field.enum_type.values_by_number:
                yield f"{name} = {field.enum_type.values_by_number[value].name}"
            else:
                yield f"{name} = {str(value).lower()}"


def _uninterpreted_value_text(option: UninterpretedOption) -> str:
    if option.HasField("string_value"):
        return quote_literal(option.string_value)
    if option.HasField("aggregate_value"):
        return f"{{ {option.aggregate_value} }}"
    number = option.positive_int_value or option.negative_int_value or option.double_value
    return str(option.identifier_value or number)
