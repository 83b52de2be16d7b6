"""Turns a message into a dead letter, with the headers that RabbitMQ adds."""

from __future__ import annotations

from itertools import takewhile
from typing import Final

from streamlog.model.messaging.arguments import QueueOptions
from streamlog.model.messaging.envelope import Envelope
from streamlog.model.messaging.values import Scalar, Table, plain

REJECTED: Final = "rejected"
EXPIRED: Final = "expired"
TOO_LONG: Final = "maxlen"
DELIVERY_LIMIT: Final = "delivery_limit"
DEATHS_MAX: Final = 100
"""The most pairs of a queue and a reason that `x-death` lists."""


def dead_letter(
    message: Envelope, queue: str, options: QueueOptions, reason: str, now_ms: int
) -> tuple[Envelope, list[str]]:
    """Return the dead letter's envelope, and the queues that must not get it.

    Those are the queues in which it has died since a consumer last rejected it. It would otherwise
    go round them forever.
    """
    headers, properties = dict(message.headers or {}), dict(message.properties)
    listed, copies = message.has_died and headers.get("x-death"), headers.get("CC")
    deaths = [each for each in listed if isinstance(each, dict)] if isinstance(listed, list) else []
    death: Table = {
        "count": 1,
        "reason": reason,
        "queue": queue,
        "time": Scalar("timestamp", now_ms // 1_000),
        "exchange": message.exchange,
        "routing-keys": [message.routing_key, *(copies if isinstance(copies, list) else ())],
    }
    if "expiration" in properties:
        death["original-expiration"] = properties.pop("expiration")
    for index, each in enumerate(deaths):
        if (each.get("queue"), each.get("reason")) == (queue, reason):
            count = plain(each.get("count"))
            death = {**each, "count": count % (1 << 62) + 1 if isinstance(count, int) else 1}
            del deaths[index]
            break
    deaths = [death, *deaths][:DEATHS_MAX]
    headers["x-death"] = list(deaths)
    for name, value in (("queue", queue), ("reason", reason), ("exchange", message.exchange)):
        headers.setdefault(f"x-first-death-{name}", value)
        headers[f"x-last-death-{name}"] = value
    if (key := options.dead_letter_routing_key) is None:
        key = message.routing_key
    else:
        headers.pop("CC", None)
    unattended = takewhile(lambda each: each.get("reason") != REJECTED, deaths)
    letter = Envelope(options.dead_letter_exchange or "", key, properties, headers, has_died=True)
    letter.original = message.original
    return letter, [str(each.get("queue")) for each in unattended]
