"""What the program writes, and how it prints what it reads."""

from __future__ import annotations

import json
from typing import Any

from streamlog.client import ConsumerRecord
from streamlog.v1.record_pb2 import Header, Record
from streamlog.v1.record_service_pb2 import PublishRecord

FIRST_MS = 1_700_000_000_000


def say(**line: Any) -> None:
    """A line for whoever started the program."""
    print(json.dumps(line), flush=True)


def record(name: str, number: int) -> Record:
    """Record `number` of the program `name`; its time counts from FIRST_MS."""
    made = Record(timestamp_delta_ms=number)
    if number % 10 != 9:
        made.key = b"key-%d" % (number % 100)
    if number % 100 == 18:
        made.value = b""
    elif number % 100 != 17:
        made.value = f"{name}:{number}:".encode().ljust(100, b"x")
    if number % 10 == 3:
        made.headers.extend([Header(name="writer", value=name.encode()), Header(name="none")])
    return made


def show(record: ConsumerRecord) -> None:
    """A record that was read."""
    say(
        partition=record.partition,
        offset=record.offset,
        timestamp_ms=record.timestamp_ms,
        key=None if record.key is None else record.key.hex(),
        value=None if record.value is None else record.value.hex(),
        headers=[[name, None if value is None else value.hex()] for name, value in record.headers],
    )


def optional(message: Any, field: str) -> bytes | None:
    """None when it is absent."""
    value: bytes = getattr(message, field)
    return value if message.HasField(field) else None


def published(name: str, number: int) -> PublishRecord:
    """The same for the plain path."""
    made = record(name, number)
    key, value = optional(made, "key"), optional(made, "value")
    at_ms = FIRST_MS + number
    return PublishRecord(id=number, key=key, value=value, headers=made.headers, timestamp_ms=at_ms)
