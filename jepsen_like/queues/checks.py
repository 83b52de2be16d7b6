"""These checks examine the history of a queue that its workers have emptied.

All times in a history must come from one clock.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import pairwise
from math import inf
from typing import Final, NamedTuple

DELIVERIES_MIN: Final = 3
"""The lowest limit to which the workload sets the queue's `max.deliveries`."""


class Event(NamedTuple):
    """An event is one thing that a client observed about a message.

    | what | meaning | `until_s` |
    |---|---|---|
    | sent | The sender got its acknowledgement. | The message is not due before this time. |
    | cancelled | The scheduled message will never arrive. | |
    | got, extended | A worker holds the message. | The lease lasts at least until this time. |
    | ack, nack, reject, release | The worker is about to settle the message. | It is not redelivered before this time. |
    | settled | The client reports that the message was settled. | |
    """

    what: str
    message: str
    at_s: float
    receipt: str = ""
    until_s: float = 0.0


class Remains(NamedTuple):
    """The remains are what the cluster holds at the end of the run."""

    records: list[tuple[str, bytes | None]]
    """Each message with its ordering key, in the order of each partition."""
    dead_letters: list[tuple[str, int]]
    """Each dead letter with its number of attempts."""
    acknowledged: int
    """The number of acknowledged messages, according to the queue's own count."""


@dataclass(slots=True)
class _Delivery:
    got_s: float
    until_s: float
    how: str = ""
    said_s: float = inf
    due_s: float = inf
    settled_s: float = inf

    @property
    def held_until_s(self) -> float:
        return min(self.until_s, self.said_s)


def violations(events: Sequence[Event], remains: Remains) -> Iterator[str]:
    """Yield the violations, each starting with its kind. Each receipt's events must be in order."""
    due_s, deliveries = _gathered(events)
    stored = Counter(name for name, _ in remains.records)
    letters: defaultdict[str, list[int]] = defaultdict(list)
    for name, attempts in remains.dead_letters:
        letters[name].append(attempts)
    for name in dict.fromkeys([*due_s, *stored, *deliveries, *letters]):
        own = deliveries[name]
        kinds = [*_wrong_ends(own, letters[name]), *_wrong_deliveries(own, due_s.get(name, -inf))]
        kinds += [f"stored {stored[name]} times"] * (stored[name] != 1)
        yield from (f"{kind}: {name} {own}" for kind in kinds)
    cancelled = (event.message for event in events if event.what == "cancelled")
    yield from (f"stored though cancelled: {name}" for name in cancelled if name in stored)
    last: dict[bytes | None, tuple[float, str]] = {}
    for name, key in remains.records:
        for each in _within_lease(deliveries[name]) if key is not None else ():
            held_until_s, earlier = last.get(key, (-inf, name))
            if earlier != name and each.got_s < held_until_s:
                yield f"out of order: {name} at {each.got_s}, {earlier} until {held_until_s}"
            last[key] = each.held_until_s, name
    if (done := remains.acknowledged + len(remains.dead_letters)) != len(remains.records):
        yield f"miscounted: {done} of {len(remains.records)} are acknowledged or dead letters"


def _gathered(events: Iterable[Event]) -> tuple[dict[str, float], dict[str, list[_Delivery]]]:
    due_s: dict[str, float] = {}
    deliveries: dict[str, list[_Delivery]] = defaultdict(list)
    by_receipt: dict[str, _Delivery] = {}
    for what, name, at_s, receipt, until_s in events:
        if what == "sent":
            due_s[name] = until_s
        elif what == "got":
            by_receipt[receipt] = _Delivery(at_s, until_s)
            deliveries[name].append(by_receipt[receipt])
        elif what == "extended":
            by_receipt[receipt].until_s = until_s
        elif what == "settled":
            by_receipt[receipt].settled_s = at_s
        elif what != "cancelled":
            each = by_receipt[receipt]
            each.how, each.said_s, each.due_s = what, at_s, until_s
    return due_s, deliveries


def _within_lease(deliveries: list[_Delivery]) -> list[_Delivery]:
    """Return the deliveries that arrived during their lease, sorted by arrival.

    Only these are known to have arrived in the order in which they were granted.
    """
    return sorted((d for d in deliveries if d.got_s < d.until_s), key=lambda d: d.got_s)


def _wrong_ends(deliveries: list[_Delivery], letters: list[int]) -> Iterator[str]:
    said = {each.how for each in deliveries}
    in_time = {each.how for each in deliveries if each.settled_s < each.until_s}
    if not letters and ("ack" not in said or "reject" in in_time):
        yield "lost"
    if len(letters) > 1:
        yield "dead letter twice"
    if letters and ("ack" in in_time or ("reject" not in said and letters[0] < DELIVERIES_MIN)):
        yield "dead letter without cause"


def _wrong_deliveries(deliveries: list[_Delivery], due_s: float) -> Iterator[str]:
    if any(each.got_s < due_s for each in deliveries):
        yield "early"
    for first, second in pairwise(_within_lease(deliveries)):
        # A later "settled" may mean that another worker finished the message.
        is_settled = first.settled_s < max(second.got_s, first.until_s)
        if second.got_s < first.held_until_s:
            yield "leased twice"
        elif first.how in ("ack", "reject") and is_settled:
            yield "delivered after its end"
        elif second.got_s < first.due_s and (is_settled or second.got_s < first.until_s):
            yield "early"
