"""Inspects Protobuf field and message descriptors in the same way for all `protobuf` library versions."""

from __future__ import annotations

from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.descriptor_pb2 import FieldDescriptorProto
from google.protobuf.message import Message

_LIBRARY_USES_LABEL: Final = not hasattr(FieldDescriptor, "is_repeated")


def message_class(message_descriptor: Any) -> Any:
    """Return a Python class for a Protobuf message's descriptor.

    The protobuf library's `GetMessageClass` also creates the classes of all fields, recursively, which
    overflows the stack for a long chain of messages. Here those are created only when they are used.
    """
    metaclass: Any = type(FieldDescriptorProto)
    return metaclass(
        message_descriptor.name, (Message,), {"DESCRIPTOR": message_descriptor, "__module__": None}
    )


def is_repeated(field: Any) -> bool:
    return bool(field.label == field.LABEL_REPEATED if _LIBRARY_USES_LABEL else field.is_repeated)


def is_required(field: Any) -> bool:
    return bool(field.label == field.LABEL_REQUIRED if _LIBRARY_USES_LABEL else field.is_required)


def is_map(field: Any) -> bool:
    return field.message_type is not None and is_map_entry(field.message_type)


def is_map_entry(message: Any) -> bool:
    return bool(message.has_options and message.GetOptions().map_entry)


def field_kind(field: Any) -> str:
    """Return the name of a field's scalar type, such as "int32", or "enum", "message" or "group"."""
    return _KIND_BY_TYPE_NUMBER[field.type]


_KIND_BY_TYPE_NUMBER: Final = {
    number: name.removeprefix("TYPE_").lower() for name, number in FieldDescriptorProto.Type.items()
}
