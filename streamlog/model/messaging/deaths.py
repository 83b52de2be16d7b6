"""Turns a message into a dead letter, with the headers that RabbitMQ adds."""

from __future__ import annotations

from dataclasses import replace
from itertools import takewhile
from typing import Final

from streamlog.model.messaging.arguments import QueueOptions
from streamlog.model.messaging.entities import dead_letter_queue_name
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import Scalar, Table, to_json_value

REJECTED: Final = "rejected"
EXPIRED: Final = "expired"
MAX_LENGTH_REACHED: Final = "maxlen"
DELIVERY_LIMIT: Final = "delivery_limit"
DEATH_ENTRIES_MAX: Final = 100
"""The most entries in a dead letter's `x-death` header, which has one for each queue and reason."""
REJECTION_HEADERS_HEADER: Final = "x-death-given"
"""The header that lists the names of the headers that a consumer added when it rejected a message."""


def has_own_dead_letter_queue(queue: str, options: QueueOptions) -> bool:
    """Return whether a queue dead-letters to `QUEUE/$deadletterqueue`, as in Service Bus."""
    dead_letter_target = options.dead_letter_exchange, options.dead_letter_routing_key
    return dead_letter_target == ("", dead_letter_queue_name(queue))


def with_rejection_headers(message: Envelope, added_headers: Table) -> Envelope:
    """Return a copy of the envelope with the headers that a consumer added when it rejected it."""
    return replace(
        message,
        headers={
            **(message.headers or {}),
            **added_headers,
            REJECTION_HEADERS_HEADER: list(added_headers),
        },
    )


def rejection_headers(dead_letter: Envelope) -> Table:
    """Return the headers that a consumer added when it rejected the message."""
    headers = dead_letter.headers or {}
    if not (
        dead_letter.is_dead_letter
        and isinstance(header_names := headers.get(REJECTION_HEADERS_HEADER), list)
    ):
        return {}
    return {
        name: headers[name] for name in header_names if isinstance(name, str) and name in headers
    }


def make_dead_letter(
    message: Envelope, queue: str, options: QueueOptions, reason: str, now_ms: int
) -> tuple[Envelope, list[str]]:
    """Return the dead letter's envelope, and the queues that must not get it.

    These are the queues that have dead-lettered the message since a consumer last rejected it.
    Leaving them out prevents an endless cycle.
    """
    headers = dict(message.headers or {})
    properties = dict(message.properties)
    death_header = message.is_dead_letter and headers.get("x-death")
    cc_routing_keys = headers.get("CC")
    deaths = (
        [entry for entry in death_header if isinstance(entry, dict)]
        if isinstance(death_header, list)
        else []
    )
    death: Table = {
        "count": 1,
        "reason": reason,
        "queue": queue,
        "time": Scalar("timestamp", now_ms // 1_000),
        "exchange": message.exchange,
        "routing-keys": [
            message.routing_key,
            *(cc_routing_keys if isinstance(cc_routing_keys, list) else ()),
        ],
    }
    if "expiration" in properties:
        death["original-expiration"] = properties.pop("expiration")
    for index, earlier_death in enumerate(deaths):
        if (earlier_death.get("queue"), earlier_death.get("reason")) == (queue, reason):
            death_count = to_json_value(earlier_death.get("count"))
            death = {
                **earlier_death,
                "count": death_count % (1 << 62) + 1 if isinstance(death_count, int) else 1,
            }
            del deaths[index]
            break
    deaths = [death, *deaths][:DEATH_ENTRIES_MAX]
    headers["x-death"] = list(deaths)
    for name, value in (("queue", queue), ("reason", reason), ("exchange", message.exchange)):
        headers.setdefault(f"x-first-death-{name}", value)
        headers[f"x-last-death-{name}"] = value
    if (routing_key := options.dead_letter_routing_key) is None:
        routing_key = message.routing_key
    else:
        headers.pop("CC", None)
    deaths_since_rejection = takewhile(lambda entry: entry.get("reason") != REJECTED, deaths)
    dead_letter = Envelope(
        options.dead_letter_exchange or "", routing_key, properties, headers, is_dead_letter=True
    )
    dead_letter.protocol_details = message.protocol_details
    return dead_letter, [str(entry.get("queue")) for entry in deaths_since_rejection]
