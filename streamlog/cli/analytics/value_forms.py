"""Parses `--values`, which says how the value of a record becomes columns."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pyarrow as pa
from google.protobuf.descriptor_pb2 import FileDescriptorSet
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import DecodeError, Message
from google.protobuf.message_factory import GetMessageClass

from streamlog.client.arrow.values import Values
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.text import join_first_few

_ARROW_TYPES: Final = {
    "string": pa.string(),
    "int64": pa.int64(),
    "uint64": pa.uint64(),
    "float64": pa.float64(),
    "bool": pa.bool_(),
    "timestamp": pa.timestamp("us", "UTC"),
}


def parse_values_option(text: str) -> Values:
    """Parse `--values`, which says how to decode the values of records. Raises CommandFailed.

    The result is "bytes", "json" or "schema", an Arrow schema for JSON values, or a protobuf class.
    """
    form, _, form_arguments = text.partition(":")
    if text in ("bytes", "json", "schema"):
        return text
    if form == "json":
        return pa.schema(map(_parse_arrow_field, form_arguments.split(",")))
    if form == "protobuf" and ":" in form_arguments:
        return _load_protobuf_message(*form_arguments.rsplit(":", 1))
    raise _usage_error(
        f"{text!r} is unknown; use bytes, json, schema, json:NAME=TYPE,... or protobuf:FILE:MESSAGE"
    )


def _parse_arrow_field(text: str) -> pa.Field:
    name, _, type_name = map(str.strip, text.rpartition("="))
    if not name or type_name not in _ARROW_TYPES:
        raise _usage_error(f"{text!r} is not NAME=TYPE; types are {', '.join(_ARROW_TYPES)}")
    return pa.field(name, _ARROW_TYPES[type_name])


def _load_protobuf_message(path: str, message_name: str) -> type[Message]:
    """Load a protobuf message class from a descriptor set file. Raises CommandFailed."""
    pool = DescriptorPool()
    try:
        files = FileDescriptorSet.FromString(Path(path).read_bytes()).file
        for file in files:
            pool.Add(file)
    except (OSError, DecodeError, TypeError) as error:
        raise _usage_error(
            f"{path} is not a descriptor set ({error}); 'protoc --include_imports -o "
            "FILE' writes one"
        ) from None
    try:
        return GetMessageClass(pool.FindMessageTypeByName(message_name))
    except KeyError:
        message_names = [
            f"{proto_file.package}.{message_type.name}".lstrip(".")
            for proto_file in files[::-1]
            for message_type in proto_file.message_type
        ]
        raise _usage_error(
            f"{path} has no message {message_name!r}; it has {join_first_few(message_names)}"
        ) from None


def _usage_error(problem: str) -> CommandFailed:
    return CommandFailed(f"--values: {problem}", EXIT_USAGE)
