"""Defines the interface that each schema format implements."""

from __future__ import annotations

import hashlib
from abc import ABC, abstractmethod
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from functools import cached_property
from typing import Any, ClassVar, Self, TypeVar

from streamlog.model.subjects import SCHEMA_BYTES_MAX
from streamlog.schemas.errors import InvalidPayload, InvalidSchema
from streamlog.schemas.limits import StepBudget

T = TypeVar("T")


class SchemaType(StrEnum):
    """The formats, with the names that Confluent's API uses."""

    AVRO = "AVRO"
    PROTOBUF = "PROTOBUF"
    JSON = "JSON"


@dataclass(frozen=True, slots=True)
class CompatibilityCheckContext:
    """The context of one backward or forward compatibility check between two schemas.

    One schema, the reader, must be able to read the data of the other, the writer.
    """

    is_backward: bool
    """True if the reader is the new schema, and False if the writer is."""
    earlier_name: str
    """The name of the earlier schema in messages, such as "version 3"."""
    budget: StepBudget

    def old_and_new(self, reader: T, writer: T) -> tuple[T, T]:
        """Return (old, new) for matching parts of the reader's and the writer's schema."""
        return (writer, reader) if self.is_backward else (reader, writer)


class Schema(ABC):
    """A parsed schema. `parse` creates it."""

    schema_type: ClassVar[SchemaType]
    canonical: str
    """The text that the registry stores and returns. Layout does not affect it."""
    normalized: str
    """The schema's text in a form that is the same for any layout or insignificant order of its parts.

    The registry uses it for requests with `normalize=true`.
    """
    flaw: str = ""
    """The error message for an invalid Avro default that lenient parsing has tolerated, or "" if none.

    Such a schema is invalid, but can be used. `parse` describes it under `lenient`.
    """

    def __init__(self, references: Mapping[str, Self]) -> None:
        self.references = dict(references)

    @property
    def serialized(self) -> str:
        """The schema as the registry returns it for `format=serialized`.

        For Protobuf, that is a FileDescriptorProto in base64. For other formats it equals `canonical`.
        """
        return self.canonical

    @cached_property
    def fingerprint(self) -> bytes:
        """A hash of the canonical text, and of the names and contents of all references."""
        reference_fingerprints = sorted(
            (name, referenced_schema.fingerprint)
            for name, referenced_schema in self.references.items()
        )
        return hashlib.sha256(
            ascii((self.schema_type, self.canonical, reference_fingerprints)).encode()
        ).digest()

    @abstractmethod
    def decode(self, payload: bytes, *, native: bool = False) -> Any:
        """Return the value of a payload, which is the part of a record after the header.

        Args:
            payload: The bytes to read.
            native: By default, the result can be written as JSON, so it has strings for bytes,
                times, decimals and floats that are not finite. With True, it has Python's types.

        Raises:
            InvalidPayload: The payload does not match the schema, or it exceeds a limit.
        """

    @abstractmethod
    def encode(self, value: Any, message: str | None = None, *, native: bool = False) -> bytes:
        """Return the payload for a value in either of the forms that `decode` returns.

        Args:
            value: The value to write. For Protobuf, it may be an instance of a generated class.
            message: The name of a Protobuf message. The default is the schema's first message.
                The other formats ignore it.
            native: With True, the value consists of Python's types and did not come from JSON. A
                string is then never taken for base64, and a union prefers the value's own type.
                JSON Schema ignores it.

        Raises:
            InvalidPayload: The value does not match the schema, or it exceeds a limit.
        """

    def decode_message(self, payload: bytes, generated_class: Any) -> Any:
        """Return a payload as an instance of a generated Protobuf class. Raises InvalidPayload."""
        del payload
        name = generated_class.DESCRIPTOR.full_name
        raise InvalidPayload(f"has a schema of the type {self.schema_type}, so it is not a {name}")

    def validate(self, payload: bytes) -> None:
        """Raise `InvalidPayload` unless the payload matches the schema."""
        self.decode(payload)

    @abstractmethod
    def problems_reading(self, writer: Self, comparison: CompatibilityCheckContext) -> list[str]:
        """Return the reasons why this schema cannot read the data of another one.

        Raises:
            LimitExceeded: The comparison has used up its budget.
        """


def check_size(text: str, text_description: str) -> None:
    """Raise `InvalidSchema` unless a text is valid Unicode within the size limit."""
    try:
        size_bytes = len(text.encode())
    except UnicodeEncodeError as error:
        raise InvalidSchema(
            f"{text_description} is not valid Unicode at character {error.start}."
        ) from None
    if size_bytes > SCHEMA_BYTES_MAX:
        raise InvalidSchema(
            f"{text_description} has {size_bytes:,} bytes, and the limit is {SCHEMA_BYTES_MAX:,}. "
            "Split it into schemas that refer to each other."
        )
