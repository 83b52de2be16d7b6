"""Rejects a large gRPC request that has too many protobuf fields, before it is parsed.

An empty element of a repeated field takes two bytes on the wire but about a hundred once parsed. A
request within `message.bytes` could therefore use gigabytes before its handler sees how many
elements it has. The count skips payloads. It does not apply to callers without credentials, because
those may do anything in an unsecured cluster anyway.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from itertools import accumulate
from typing import Any, Final

from replication.ports import IncomingCall
from streamlog.access.authenticator import has_credentials
from streamlog.access.control import request_class
from streamlog.cluster.calls import to_call_failed
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.record_set import MalformedPayload, read_field

FIELDS_MAX: Final = 1 << 20
UNCOUNTED_BYTES_MAX: Final = 2 * FIELDS_MAX
"""The largest request whose fields need not be counted, because each field takes at least two bytes."""
FIELDS_PER_YIELD: Final = 2_000


async def check_field_count(call: IncomingCall, request: bytes) -> None:
    """Raise CallFailed if the request is malformed or has more than FIELDS_MAX fields."""
    if not has_credentials(call) or not call.method.startswith("/streamlog."):
        return  # Requests of logins, health and reflection repeat no field.
    descriptor = request_class(call.method).DESCRIPTOR
    try:
        for step, field_count in enumerate(
            accumulate(_iterate_field_counts(descriptor, request, 0, len(request))), start=1
        ):
            if field_count > FIELDS_MAX:
                error_message = (
                    f"the request has more than {FIELDS_MAX} fields; send several smaller ones"
                )
                raise to_call_failed(StreamlogError(Reason.INVALID_REQUEST, error_message))
            if step % FIELDS_PER_YIELD == 0:
                await asyncio.sleep(0)
    except MalformedPayload:
        error_message = f"{len(request)} bytes are not a {descriptor.full_name}"
        raise to_call_failed(StreamlogError(Reason.MALFORMED_MESSAGE, error_message)) from None


def _iterate_field_counts(
    message_descriptor: Any, content: bytes, byte_position: int, message_end: int
) -> Iterator[int]:
    fields = message_descriptor.fields_by_number
    while byte_position < message_end:
        tag, value_start, byte_position = read_field(content, byte_position)
        yield 1
        if tag & 7 == 2 and tag < 1 << 32 and (field := fields.get(tag >> 3)):
            if field.message_type:
                yield from _iterate_field_counts(
                    field.message_type, content, value_start, min(byte_position, message_end)
                )
            elif field.cpp_type != field.CPPTYPE_STRING:
                yield byte_position - value_start  # Packed numbers.
