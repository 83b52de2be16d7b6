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
_EXPIRATION = _HEADER_BY_PROPERTY["expiration"]
_GROUP_ID = _HEADER_BY_PROPERTY["group_id"]
_EXCHANGE = "streamlog.exchange"
_TYPES = "streamlog.types"
_OVERFLOW_HEADERS = "streamlog.headers"
_DIED = "streamlog.died"
_ORIGINAL = "streamlog.original"
_RESERVED_HEADERS: Final = frozenset(
    (*_PROPERTY_BY_HEADER, _DIED, _ORIGINAL, _EXCHANGE, _TYPES, _OVERFLOW_HEADERS, "")
)
_CACHED_BYTES_MAX: Final = 400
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

    Other protocols ignore them. Any producer can write them, so an adapter must validate them.
    """
    _encoded: bytes | None = field(default=None, init=False, repr=False, compare=False)
    _lower_case_headers: Table | None = field(default=None, init=False, repr=False, compare=False)

    def lower_case_headers(self) -> Table:
        """Return the headers by their names in lower case."""
        if self._lower_case_headers is None:
            self._lower_case_headers = {
                name.lower(): each for name, each in (self.headers or {}).items()
            }
        return self._lower_case_headers

    def serialize_record(self, body: bytes) -> bytes:
        """Return the serialized Record of the message with this body."""
        if self._encoded is None:
            self._encoded = self._record_without_body().SerializeToString()
        return self._encoded + Record(value=body).SerializeToString()

    def _record_without_body(self) -> Record:
        record = Record(key=to_bytes(self.routing_key) or None)
        add = record.headers.add
        properties = self.properties
        for name, header in _HEADER_BY_PROPERTY.items():
            if name in properties:
                add(name=header, value=to_bytes(str(properties[name])))
        if self.exchange:
            add(name=_EXCHANGE, value=to_bytes(self.exchange))
        if self.is_dead_letter:
            add(name=_DIED)
        if self.protocol_details:
            add(name=_ORIGINAL, value=self.protocol_details)
        own: Table = {}
        more: Table = {}
        for name, value in (self.headers or {}).items():
            fits = (
                name not in _RESERVED_HEADERS
                and name.isprintable()
                and len(own) < SEPARATE_HEADERS_MAX
            )
            (own if fits else more)[name] = value
        if more or self.headers == {}:
            own[_OVERFLOW_HEADERS] = more
        types = {}
        for name, value in own.items():
            if value is None or isinstance(value, str):
                add(name=name, value=None if value is None else to_bytes(value))
            else:
                types[name] = describe_type(value)
                data = (
                    value if isinstance(value, bytes) else _to_json(to_json_value(value)).encode()
                )
                add(name=name, value=data)
        if types:
            add(name=_TYPES, value=_to_json(types).encode())
        return record

    @classmethod
    def from_record(cls, record: Record) -> Envelope:
        """Build the envelope of any record. A malformed special header is kept as a plain text header."""
        raw = {h.name: h.value or (b"" if h.HasField("value") else None) for h in record.headers}
        exchange = raw.pop(_EXCHANGE, None) or b""
        has_died = raw.pop(_DIED, b"") is None
        original = raw.pop(_ORIGINAL, None) or b""
        properties = dict[str, Any]()
        for header in list(filter(_PROPERTY_BY_HEADER.__contains__, raw)):
            name = _PROPERTY_BY_HEADER[header]
            data = (raw[header] or b"")[:TEXT_BYTES_MAX]
            end = NUMBER_PROPERTIES.get(name)
            if end is None or (data.isdigit() and int(data) < end):
                properties[name] = to_text(data) if end is None else int(data)
                del raw[header]
        key = to_text(record.key[:TEXT_BYTES_MAX])
        headers = _decode_headers(raw) if raw else None
        return cls(to_text(exchange[:TEXT_BYTES_MAX]), key, properties, headers, has_died, original)


def decode_message(data: bytes) -> tuple[Envelope, bytes]:
    """Return the envelope and the body of a serialized record. Similar records share an envelope."""
    body = (record := Record.FromString(data)).value
    if len(data) - len(body) > _CACHED_BYTES_MAX:
        return Envelope.from_record(record), body
    record.ClearField("value")
    return _cached_envelope(record.SerializeToString()), body


@lru_cache(maxsize=4_096)
def _cached_envelope(data: bytes) -> Envelope:
    return Envelope.from_record(Record.FromString(data))


def _decode_headers(raw: dict[str, bytes | None]) -> Table:
    headers: dict[str, Any] = {n: None if v is None else to_text(v) for n, v in raw.items()}
    if max(map(len, map(str.encode, raw))) > TEXT_BYTES_MAX:  # Only Kafka's names can be longer.
        return {to_text(name.encode()[:TEXT_BYTES_MAX]): each for name, each in headers.items()}
    try:
        types = {**json.loads(headers.pop(_TYPES))} if _TYPES in headers else {}
        for name, kind in types.items():
            headers[name] = (
                raw[name] if kind == "bytes" else from_json_value(json.loads(headers[name]), kind)
            )
    except (KeyError, TypeError, ValueError, RecursionError):
        pass  # Another producer has written the record, and the remaining headers stay text.
    if isinstance(headers.get(_OVERFLOW_HEADERS), dict):
        headers |= headers.pop(_OVERFLOW_HEADERS)
    return headers


def expiration_ms(record: Record) -> int | None:
    """Return the time to live that a message's record asks for in a queue, or None if it has none."""
    if (headers := record.headers) and (first := headers[0]).name == _EXPIRATION:
        if first.value == ALREADY_EXPIRED.encode():
            return -60_000  # This is more than any allowance for the time that storing takes.
        return int(digits) if (digits := first.value[:20]).isdigit() else None
    return None


def group_id(record: Record) -> bytes | None:
    """Return the message group of a record's message, or None if it has none."""
    for each in record.headers[:2]:
        if each.name == _GROUP_ID:
            return each.value
    return None
