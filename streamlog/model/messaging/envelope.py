"""Stores a message of any protocol as a record, and reads any record as a message.

| part of the message | where the record has it |
|---|---|
| body | the value, untouched |
| routing key | the key, which is null if the routing key is empty |
| exchange | the header `streamlog.exchange`, unless it is the default exchange |
| a standard property | a header `streamlog.NAME`. The priority is in `priority`, as queues expect. |
| an application's header | a header of the same name, with text, bytes, null or else JSON |
| the mark of a dead letter | the header `streamlog.died` |
| the details that only one protocol can express | the header `streamlog.original` |
| the types that are not text | the header `streamlog.types`, as a JSON object |
| headers whose names are taken or invalid, or that are too many | `streamlog.headers`, as JSON |

Invariant: the expiration and the group id are the first headers, so a queue finds them without a search.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Any, Final

from streamlog.extensions import compiled_wire
from streamlog.model.messaging.values import (
    Table,
    describe_type,
    from_json_value,
    to_bytes,
    to_json_value,
    to_text,
)
from streamlog.model.settings.queue import PRIORITY_HEADER
from streamlog.v1.record_pb2 import Record

BODY_BYTES_MAX: Final = 16 << 20
TEXT_BYTES_MAX: Final = 255
"""The longest name, routing key or property. A longer one in a topic's record is cut off."""
ALREADY_EXPIRED: Final = "expired"
"""The value of the property `expiration` for a message that has already expired.

The value "0" would not do, because a waiting consumer still gets such a message.
"""
SEPARATE_HEADERS_MAX: Final = 200
"""The most application headers that are stored as separate record headers. A record can have 255."""
TEXT_PROPERTIES: Final = (
    *("expiration", "group_id", "content_type", "content_encoding", "correlation_id", "reply_to"),
    *("message_id", "type", "user_id", "app_id", "cluster_id", "client_id"),
    *("sb_to", "sb_reply_to", "sb_reply_to_group_id"),  # The rules of Service Bus test these.
)
NUMBER_PROPERTIES: Final = {
    "delivery_mode": 1 << 8,
    "priority": 1 << 8,
    "timestamp": 1 << 64,
    "qos": 3,
    "retain": 2,
    "created_at_ms": 1 << 63,
    "delay_ms": 1 << 62,
}
"""The exclusive upper bound of each numeric property."""

_HEADER_BY_PROPERTY: Final = {
    name: f"streamlog.{name}" for name in (*TEXT_PROPERTIES, *NUMBER_PROPERTIES)
}
_HEADER_BY_PROPERTY["priority"] = PRIORITY_HEADER
_PROPERTY_BY_HEADER: Final = {header: name for name, header in _HEADER_BY_PROPERTY.items()}
_EXPIRATION_HEADER = _HEADER_BY_PROPERTY["expiration"]
_GROUP_ID_HEADER = _HEADER_BY_PROPERTY["group_id"]
_EXCHANGE_NAME_HEADER = "streamlog.exchange"
_HEADER_TYPES_HEADER = "streamlog.types"
_OVERFLOW_HEADERS = "streamlog.headers"
_DEAD_LETTER_MARK_HEADER = "streamlog.died"
_PROTOCOL_DETAILS_HEADER = "streamlog.original"
_RESERVED_HEADERS: Final = frozenset(
    (
        *_PROPERTY_BY_HEADER,
        _DEAD_LETTER_MARK_HEADER,
        _PROTOCOL_DETAILS_HEADER,
        _EXCHANGE_NAME_HEADER,
        _HEADER_TYPES_HEADER,
        _OVERFLOW_HEADERS,
        "",
    )
)
_CACHED_ENVELOPE_RECORD_BYTES_MAX: Final = 400
_to_json = json.JSONEncoder(separators=(",", ":")).encode


@dataclass(slots=True)
class Envelope:
    """A message's exchange, routing key, properties and headers, without its body.

    Messages with the same metadata may share one envelope, so do not change an envelope that is in use.
    """

    exchange: str = ""
    routing_key: str = ""
    properties: dict[str, Any] = field(default_factory=dict)
    """The standard properties that are set, by the names in TEXT_PROPERTIES and NUMBER_PROPERTIES."""
    headers: Table | None = None
    is_dead_letter: bool = False
    """Whether this broker wrote the header `x-death`. Such a header from a client is ignored."""
    protocol_details: bytes = b""
    """Protocol-specific data that the other fields cannot express, prefixed by the protocol's name.

    Other protocols ignore this data. Any producer can write it, so an adapter must validate it.
    """
    _encoded: bytes | None = field(default=None, init=False, repr=False, compare=False)
    _lower_case_headers: Table | None = field(default=None, init=False, repr=False, compare=False)

    @property
    def qos(self) -> int:
        """The message's QoS for MQTT subscribers. It is 1 if the message came from another protocol."""
        return int(self.properties.get("qos", 1))

    def lower_case_headers(self) -> Table:
        """Return the headers by their names in lower case."""
        if self._lower_case_headers is None:
            self._lower_case_headers = {
                name.lower(): value for name, value in (self.headers or {}).items()
            }
        return self._lower_case_headers

    def serialize_record(self, body: bytes) -> bytes:
        """Return the serialized Record of the message with this body."""
        return (self._encoded or self._encode()) + Record(value=body).SerializeToString()

    def record_bytes(self, body: bytes) -> int:
        """Return the size of the serialized Record with this body, to within a few bytes."""
        return len(self._encoded or self._encode()) + len(body)

    def _encode(self) -> bytes:
        """Serialize the Record without its body, and keep the result."""
        self._encoded = self._record_without_body().SerializeToString()
        return self._encoded

    def _record_without_body(self) -> Record:
        record = Record(key=to_bytes(self.routing_key) or None)
        add_header = record.headers.add
        properties = self.properties
        for name, header in _HEADER_BY_PROPERTY.items():
            if name in properties:
                add_header(name=header, value=to_bytes(str(properties[name])))
        if self.exchange:
            add_header(name=_EXCHANGE_NAME_HEADER, value=to_bytes(self.exchange))
        if self.is_dead_letter:
            add_header(name=_DEAD_LETTER_MARK_HEADER)
        if self.protocol_details:
            add_header(name=_PROTOCOL_DETAILS_HEADER, value=self.protocol_details)
        separate_headers: Table = {}
        overflow_headers: Table = {}
        for name, value in (self.headers or {}).items():
            can_be_separate = (
                name not in _RESERVED_HEADERS
                and name.isprintable()
                and len(separate_headers) < SEPARATE_HEADERS_MAX
            )
            (separate_headers if can_be_separate else overflow_headers)[name] = value
        if overflow_headers or self.headers == {}:
            separate_headers[_OVERFLOW_HEADERS] = overflow_headers
        types_by_name = {}
        for name, value in separate_headers.items():
            if value is None or isinstance(value, str):
                add_header(name=name, value=None if value is None else to_bytes(value))
            else:
                types_by_name[name] = describe_type(value)
                encoded_value = (
                    value if isinstance(value, bytes) else _to_json(to_json_value(value)).encode()
                )
                add_header(name=name, value=encoded_value)
        if types_by_name:
            add_header(name=_HEADER_TYPES_HEADER, value=_to_json(types_by_name).encode())
        return record

    @classmethod
    def from_record(cls, record: Record) -> Envelope:
        """Build the envelope of any record. A malformed special header is kept as a plain text header."""
        raw_headers = {
            record_header.name: record_header.value
            or (b"" if record_header.HasField("value") else None)
            for record_header in record.headers
        }
        exchange = raw_headers.pop(_EXCHANGE_NAME_HEADER, None) or b""
        is_dead_letter = raw_headers.pop(_DEAD_LETTER_MARK_HEADER, b"") is None
        protocol_details = raw_headers.pop(_PROTOCOL_DETAILS_HEADER, None) or b""
        properties = dict[str, Any]()
        for header in list(filter(_PROPERTY_BY_HEADER.__contains__, raw_headers)):
            name = _PROPERTY_BY_HEADER[header]
            raw_value = (raw_headers[header] or b"")[:TEXT_BYTES_MAX]
            number_limit = NUMBER_PROPERTIES.get(name)
            if number_limit is None or (raw_value.isdigit() and int(raw_value) < number_limit):
                properties[name] = to_text(raw_value) if number_limit is None else int(raw_value)
                del raw_headers[header]
        routing_key = to_text(record.key[:TEXT_BYTES_MAX])
        headers = _decode_headers(raw_headers) if raw_headers else None
        return cls(
            to_text(exchange[:TEXT_BYTES_MAX]),
            routing_key,
            properties,
            headers,
            is_dead_letter,
            protocol_details,
        )


def decode_message(encoded_record: bytes) -> tuple[Envelope, bytes]:
    """Return the envelope and the body of a serialized record. Similar records share an envelope."""
    if (codec := compiled_wire.codec) is not None and (
        parts := codec.record_value(encoded_record, _CACHED_ENVELOPE_RECORD_BYTES_MAX)
    ):
        return _cached_envelope(parts[0]), parts[1]
    body = (record := Record.FromString(encoded_record)).value
    if len(encoded_record) - len(body) > _CACHED_ENVELOPE_RECORD_BYTES_MAX:
        return Envelope.from_record(record), body
    record.ClearField("value")
    return _cached_envelope(record.SerializeToString()), body


def forget_cached_envelopes() -> None:
    """Empty the cache of `decode_message`, so that a search for leaks does not count it."""
    _cached_envelope.cache_clear()


@lru_cache(maxsize=4_096)
def _cached_envelope(encoded_record: bytes) -> Envelope:
    return Envelope.from_record(Record.FromString(encoded_record))


def _decode_headers(raw_headers: dict[str, bytes | None]) -> Table:
    headers: dict[str, Any] = {
        name: None if value is None else to_text(value) for name, value in raw_headers.items()
    }
    if (
        max(map(len, map(str.encode, raw_headers))) > TEXT_BYTES_MAX
    ):  # Only Kafka's names can be longer.
        return {to_text(name.encode()[:TEXT_BYTES_MAX]): value for name, value in headers.items()}
    try:
        types_by_name = (
            {**json.loads(headers.pop(_HEADER_TYPES_HEADER))}
            if _HEADER_TYPES_HEADER in headers
            else {}
        )
        for name, type_description in types_by_name.items():
            headers[name] = (
                raw_headers[name]
                if type_description == "bytes"
                else from_json_value(json.loads(headers[name]), type_description)
            )
    except (KeyError, TypeError, ValueError, RecursionError):
        pass  # Another producer has written the record, and the remaining headers stay text.
    if isinstance(headers.get(_OVERFLOW_HEADERS), dict):
        headers |= headers.pop(_OVERFLOW_HEADERS)
    return headers


def expiration_ms(record: Record) -> int | None:
    """Return the time to live that a message's record asks for in a queue, or None if it has none."""
    if (headers := record.headers) and (first_header := headers[0]).name == _EXPIRATION_HEADER:
        if first_header.value == ALREADY_EXPIRED.encode():
            return -60_000  # This is more than any allowance for the time that storing takes.
        return int(digits) if (digits := first_header.value[:20]).isdigit() else None
    return None


def group_id(record: Record) -> bytes | None:
    """Return the message group of a record's message, or None if it has none."""
    for header in record.headers[:2]:
        if header.name == _GROUP_ID_HEADER:
            return header.value
    return None
