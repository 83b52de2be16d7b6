"""Publishes a message to an exchange, and gets messages from a queue."""

from __future__ import annotations

from base64 import b64decode, b64encode
from contextlib import suppress
from typing import Final

from streamlog.client import TakenMessage
from streamlog.gateways.rabbitmq.call import JsonObject, ManagementCall, Reply, bad_request
from streamlog.model.messaging.json_properties import PROPERTIES

COUNT_MAX: Final = 1_000
_OUTCOMES_BY_ACKMODE: Final = {
    "ack_requeue_true": "requeue",
    "reject_requeue_true": "requeue",
    "ack_requeue_false": "acknowledge",
    "reject_requeue_false": "reject",
}


async def publish(call: ManagementCall) -> Reply:
    """Publish a message, and reply when it is stored. As in RabbitMQ, unknown properties are ignored."""
    payload = call.field("payload", str)
    if _choice(call, "payload_encoding", "string", "base64") == "string":
        body = payload.encode()
    else:
        try:
            body = b64decode("".join(payload.split()), validate=True)
        except ValueError:
            raise bad_request("The payload is not valid Base64.") from None
    properties = {
        name: {} if value == [] else value
        for name, value in call.field("properties", dict, {}).items()
        if name in (*PROPERTIES, "headers") and value is not None
    }
    is_routed = await call.admin.publish_message(
        call.exchange_name(),
        call.field("routing_key", str),
        body,
        vhost=call.vhost,
        properties=properties,
    )
    return Reply(content={"routed": is_routed})


async def get(call: ManagementCall) -> Reply:
    """Take a queue's first messages. The whole request is checked before any message is taken."""
    outcome = _OUTCOMES_BY_ACKMODE[_choice(call, "ackmode", *_OUTCOMES_BY_ACKMODE)]
    may_be_text = _choice(call, "encoding", "auto", "base64") == "auto"
    bytes_max = call.field("truncate", int) if "truncate" in call.fields else None
    if bytes_max is not None and bytes_max < 0:
        raise bad_request(f"'truncate' is {bytes_max}, but must be at least 0.")
    if (count := call.field("count", int)) < 1:
        raise bad_request(f"'count' is {count}, but must be at least 1.")
    messages = await call.admin.take_messages(
        call.path["queue"], min(count, COUNT_MAX), vhost=call.vhost, then=outcome
    )
    return Reply(
        content=[_message_json(each, bytes_max, may_be_text=may_be_text) for each in messages]
    )


def _choice(call: ManagementCall, name: str, *allowed_values: str) -> str:
    if (value := call.field(name, str)) not in allowed_values:
        allowed_text = ", ".join(allowed_values)
        raise bad_request(f"{name!r} is {value[:60]!r}, but must be one of {allowed_text}.")
    return value


def _message_json(message: TakenMessage, bytes_max: int | None, *, may_be_text: bool) -> JsonObject:
    body = message.body[:bytes_max]
    description = {
        "payload_bytes": len(message.body),
        "redelivered": message.redelivered,
        "exchange": message.exchange,
        "routing_key": message.routing_key,
        "message_count": message.messages_left,
        "properties": message.properties,
    }
    if may_be_text:
        with suppress(UnicodeDecodeError):
            return description | {"payload": body.decode(), "payload_encoding": "string"}
    return description | {"payload": b64encode(body).decode(), "payload_encoding": "base64"}
