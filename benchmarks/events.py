"""This module makes the records for all systems: 166-byte JSON events, and incompressible values.

The generators are seeded, so each run and each system sees the same bytes.
"""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import TypeVar

EVENT_BYTES = 166
DISTINCT_EVENTS = 20_000
DISTINCT_KEYS = 100_000
DISTINCT_RANDOM_BYTES = 2_000_000
"""This is more than a batch holds, so compression finds no value twice."""
ACTIONS = ("view", "click", "search", "purchase")

T = TypeVar("T")


def json_events() -> list[bytes]:
    """Return distinct click-stream events of exactly EVENT_BYTES each."""
    rng = random.Random(166)
    events = []
    for number in range(DISTINCT_EVENTS):
        # Every client process makes these, and json.dumps would take three times as long.
        text = (
            f'{{"id":{number},"user":"user-{rng.randrange(10_000):05d}",'
            f'"action":"{rng.choice(ACTIONS)}","page":"/products/{rng.randrange(5_000)}",'
            f'"ts":{1_700_000_000_000 + number * 7},"session":"{rng.getrandbits(64):016x}",'
            f'"price":{round(rng.random() * 100, 2)},"note":"'
        )
        events.append((text + "x" * (EVENT_BYTES - len(text) - 2) + '"}').encode())
    assert all(len(event) == EVENT_BYTES for event in events)
    return events


def keyed_events() -> list[tuple[bytes, bytes]]:
    """Return pairs of a distinct key and an event."""
    events = json_events()
    return [(b"user-%d" % n, events[n % len(events)]) for n in range(DISTINCT_KEYS)]


def values_of(random_bytes: int) -> list[bytes]:
    """Return random values of `random_bytes` each, or the JSON events if that is 0."""
    if not random_bytes:
        return json_events()
    rng = random.Random(random_bytes)
    return [rng.randbytes(random_bytes) for _ in range(0, DISTINCT_RANDOM_BYTES, random_bytes)]


def chunks(records: list[T], count: int) -> Iterator[list[T]]:
    """Yield the records repeatedly, until there were `count` in total."""
    for given in range(0, count, len(records)):
        yield records[: count - given]
