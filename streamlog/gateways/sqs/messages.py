"""Converts between the messages of SQS or SNS and the records that store them.

The body is the record's value, and the message group is its key. Each attribute is a header of the
same name. Everything else is in headers that begin with "aws.", a prefix that attributes cannot
have. Any record can be read as a message.
"""

from __future__ import annotations

import json
import re
from base64 import b64decode, b64encode
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from decimal import Decimal
from hashlib import md5, sha256
from typing import Final, NamedTuple
from uuid import UUID

from streamlog.client import ConsumerRecord
from streamlog.gateways.sqs.errors import AwsError, invalid_parameter
from streamlog.gateways.sqs.parameters import AwsParameters, parse_bounded_int, parse_json
from streamlog.gateways.sqs.protocols import NON_XML_CHARACTER
from streamlog.model.dead_letter import DLQ_HEADER_PREFIX, QUEUE_HEADER, parse_dead_letter_origin

ENCODING_ATTRIBUTE: Final = "streamlog.encoding"
"""The attribute that is set to "base64" when a value had to be encoded for SQS to carry it."""
_SYSTEM_HEADER_PREFIX: Final = "aws."
_ATTRIBUTE_NAME_PATTERN: Final = re.compile(r"[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*")
_RESERVED_PREFIXES: Final = (_SYSTEM_HEADER_PREFIX, "amazon.", DLQ_HEADER_PREFIX)
_DATA_TYPE_PATTERN: Final = re.compile(r"(String|Number|Binary)(\.[ -~]{1,249})?")
_NUMBER_PATTERN: Final = re.compile(
    r"[+-]?([0-9]{1,200}(\.[0-9]{0,200})?|\.[0-9]{1,200})([eE][+-]?[0-9]{1,3})?"
)
NUMBER_DIGITS_MAX: Final = 38
_NUMBER_RANGE: Final = Decimal("1e-128"), Decimal("1e126")
_FIFO_ID_PATTERN: Final = re.compile("[!-~]{1,128}")


class MessageAttribute(NamedTuple):
    """The data type and value of one message attribute."""

    type: str
    value: bytes

    @property
    def is_binary(self) -> bool:
        """Whether the value is binary. Otherwise it is UTF-8."""
        return self.type.startswith("Binary")

    @property
    def text(self) -> str:
        """The value as it appears in requests and responses, in base64 if it is binary."""
        return (b64encode(self.value) if self.is_binary else self.value).decode()


@dataclass(frozen=True, slots=True)
class AwsMessage:
    """The body, attributes and message group of an SQS or SNS message. An absent field is empty."""

    body: bytes
    attributes: Mapping[str, MessageAttribute] = field(default_factory=dict)
    group_id: bytes = b""
    system: Mapping[str, str] = field(default_factory=dict)
    """The system attributes, such as MessageId, SentTimestamp and SenderId."""

    @property
    def size_bytes(self) -> int:
        """The size of the body and the attributes, as AWS counts it."""
        attributes = self.attributes.items()
        return len(self.body) + sum(
            len(name) + len(attribute.type) + len(attribute.value) for name, attribute in attributes
        )

    def headers(self) -> list[tuple[str, bytes]]:
        """Return the headers of the record that stores this message."""
        types_by_attribute = {
            name: attribute.type
            for name, attribute in self.attributes.items()
            if attribute.type != "String"
        }
        system_attributes = {
            **self.system,
            "types": json.dumps(types_by_attribute) if types_by_attribute else "",
        }
        return [
            *((name, attribute.value) for name, attribute in self.attributes.items()),
            *(
                (_SYSTEM_HEADER_PREFIX + name, text.encode())
                for name, text in system_attributes.items()
                if text
            ),
        ]


class StoredAwsMessage(NamedTuple):
    """An SQS or SNS message decoded from a record, with its id, send time and dead-letter origin."""

    message: AwsMessage
    id: str
    sent_ms: int
    source_queue: str
    """The queue that the message came from, if it is a dead letter."""
    earlier_receives: int


def message_from_record(record: ConsumerRecord, *, is_fifo: bool) -> StoredAwsMessage:
    """Decode a record as an SQS or SNS message, even if a native client wrote it."""
    headers = {name: value for name, value in record.headers if value is not None}
    system_attributes = {
        name.removeprefix(_SYSTEM_HEADER_PREFIX): value.decode(errors="replace")
        for name, value in headers.items()
        if name.startswith(_SYSTEM_HEADER_PREFIX)
    }
    types_by_attribute = parse_json(system_attributes.pop("types", "{}"))
    attributes = {
        name: _attribute_from_header(
            types_by_attribute.get(name) if isinstance(types_by_attribute, dict) else None, value
        )
        for name, value in headers.items()
        if value and _is_attribute_name(name)
    }
    source_queue = headers.get(QUEUE_HEADER, b"").decode(errors="replace")
    dead_letter_origin = parse_dead_letter_origin(record.headers, source_queue)
    original_record = dead_letter_origin or record
    id_salt = system_attributes.get("MessageDeduplicationId") or str(original_record.timestamp_ms)
    message_id = system_attributes.get("MessageId") or deterministic_uuid(
        original_record.topic, original_record.partition, original_record.offset, id_salt
    )
    sent_ms = (
        parse_bounded_int(system_attributes.get("SentTimestamp"), 0, 1 << 47)
        or original_record.timestamp_ms
    )
    message = AwsMessage(record.value or b"", attributes, record.key or b"", system_attributes)
    if dead_letter_origin is None:
        return StoredAwsMessage(message, message_id, sent_ms, "", 0)
    return StoredAwsMessage(
        message,
        message_id,
        record.timestamp_ms if is_fifo else sent_ms,
        source_queue,
        dead_letter_origin.attempts,
    )


def deterministic_uuid(*parts: object) -> str:
    """Return a deterministic UUID, which is a hash of the arguments."""
    return str(UUID(bytes=sha256(repr(parts).encode()).digest()[:16], version=4))


def sequence_number(offset: int) -> str:
    """Format an offset as a FIFO SequenceNumber, whose fixed width makes it sort as text too."""
    return str(10**19 + offset)


def as_text(value: bytes) -> str | None:
    """Return the value as text, or None if it is not UTF-8 or has characters that SQS forbids."""
    with suppress(UnicodeDecodeError):
        return None if NON_XML_CHARACTER.search(text := value.decode()) else text
    return None


def _attribute_from_header(data_type: object, value: bytes) -> MessageAttribute:
    attribute = MessageAttribute(
        data_type
        if isinstance(data_type, str) and _DATA_TYPE_PATTERN.fullmatch(data_type)
        else "String",
        value,
    )
    return attribute if attribute.is_binary or as_text(value) else MessageAttribute("Binary", value)


def _is_attribute_name(name: str) -> bool:
    return (
        len(name) <= 256
        and bool(_ATTRIBUTE_NAME_PATTERN.fullmatch(name))
        and not name.lower().startswith(_RESERVED_PREFIXES)
    )


def parse_message_attributes(
    parameters: AwsParameters, max_attribute_count: int, number_error_name: str
) -> dict[str, MessageAttribute]:
    """Validate and return a request's MessageAttributes, of which there may be `max_attribute_count`.

    Raises AwsError. `number_error_name` is the error's name for an invalid Number, which differs between SQS
    and SNS.
    """
    raw_attributes = parameters.structure_map("MessageAttributes")
    if len(raw_attributes) > max_attribute_count:
        error_message = f"Number of message attributes [{len(raw_attributes)}] exceeds the allowed maximum [{max_attribute_count}]."
        raise AwsError("InvalidParameterValue", error_message)
    return {
        name: _parse_attribute(name, raw_attribute, number_error_name)
        for name, raw_attribute in raw_attributes.items()
    }


def _parse_attribute(
    name: str, parameters: AwsParameters, number_error_name: str
) -> MessageAttribute:
    if not _is_attribute_name(name):
        error_message = (
            "Attribute name can contain A-Z, a-z, 0-9, underscore (_), hyphen (-), and period (.)"
            " characters."
            if re.search("[^A-Za-z0-9_.-]", name)
            else "It may have at most 256 characters, periods only between words, and none of the prefixes"
            f" {', '.join(_RESERVED_PREFIXES)}"
        )
        error_message = f"The message attribute name '{name:.300}' is invalid. {error_message}"
        raise AwsError("InvalidParameterValue", error_message)
    if parameters.text_list("StringListValues") or parameters.text_list("BinaryListValues"):
        error_message = (
            f"The message attribute '{name}' has a list of values, which is not supported."
        )
        raise AwsError("UnsupportedOperation", error_message)
    attribute = MessageAttribute(
        parameters.text("DataType"), parameters.text("StringValue").encode()
    )
    if attribute.is_binary:
        attribute = MessageAttribute(attribute.type, b"")
        with suppress(ValueError):
            attribute = MessageAttribute(
                attribute.type, b64decode(parameters.text("BinaryValue"), validate=True)
            )
    if not _DATA_TYPE_PATTERN.fullmatch(attribute.type):
        error_message = (
            "has an invalid message attribute type, the set of supported type prefixes is Binary,"
            " Number, and String"
        )
    elif not attribute.value:
        error_message = f"must contain a non-empty value of type '{attribute.type}'"
    elif not (attribute.is_binary or as_text(attribute.value)):
        error_message = "has characters that XML does not allow"
    elif attribute.type.startswith("Number") and not _is_number(attribute.text):
        raise AwsError(
            number_error_name,
            f"The message attribute '{name}' is not a number: {attribute.text:.100}. A number is 0, or has"
            f" up to {NUMBER_DIGITS_MAX} significant digits and a magnitude from 1e-128 to 1e126.",
        )
    else:
        return attribute
    raise AwsError("InvalidParameterValue", f"The message attribute '{name}' {error_message}.")


def _is_number(text: str) -> bool:
    if not _NUMBER_PATTERN.fullmatch(text):
        return False
    number, (minimum, maximum) = Decimal(text).copy_abs(), _NUMBER_RANGE
    digits = "".join(map(str, number.as_tuple().digits)).strip("0")
    return not number or (len(digits) <= NUMBER_DIGITS_MAX and minimum <= number <= maximum)


def validated_fifo_id(parameters: AwsParameters, parameter_name: str) -> str:
    """Return a validated MessageGroupId or MessageDeduplicationId, or "". Raises AwsError."""
    if (fifo_id := parameters.text(parameter_name)) and not _FIFO_ID_PATTERN.fullmatch(fifo_id):
        raise invalid_parameter(
            parameter_name,
            fifo_id,
            "It may have 1 to 128 ASCII letters, digits and punctuation marks",
        )
    return fifo_id


def md5_of(body: bytes) -> str:
    """Return the MD5 digest of a body, which SDKs compare with their own."""
    return md5(body, usedforsecurity=False).hexdigest()


def md5_of_attributes(attributes: Mapping[str, MessageAttribute]) -> str | None:
    """Return the MD5 digest of attributes in AWS's encoding, or None if there are none."""

    def sized(data: bytes) -> bytes:
        return len(data).to_bytes(4) + data

    encoded_attributes = (
        sized(name.encode())
        + sized(attribute.type.encode())
        + bytes([1 + attribute.is_binary])
        + sized(attribute.value)
        for name, attribute in sorted(attributes.items())
    )
    return md5_of(b"".join(encoded_attributes)) if attributes else None
