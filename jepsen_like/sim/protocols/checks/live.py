"""This module checks the subscriptions of NATS and of Redis's pub/sub, which store nothing."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from math import inf

from jepsen_like.sim.protocols.checks.deliveries import reordered
from jepsen_like.sim.protocols.evidence import NEWS, Evidence, Subscription


def violations(evidence: Evidence) -> Iterator[str]:
    """Run all checks. They hold at any moment."""
    receivers: dict[str, Counter[int]] = {}
    for each in evidence.subscriptions:
        name = f"the queue group {each.group}" if each.group else each.name
        receivers.setdefault(name, Counter()).update(each.arrivals)
        yield from reordered(evidence, [(each.name, number) for number in each.arrivals])
        if not (evidence.has_faults or each.group):
            yield from _skipped(evidence, each)
    for name, counts in receivers.items():
        for number, count in counts.items():
            if count > 1:
                yield f"heard twice: {name} got message {number} {count} times"


def unserved(evidence: Evidence, since: int) -> Iterator[Subscription]:
    """Yield the open subscriptions that have not got a message that was sent after this moment."""
    for each in evidence.subscriptions:
        if each.ended == inf and max(each.arrivals, default=0) < since:
            yield each


def _skipped(evidence: Evidence, subscription: Subscription) -> Iterator[str]:
    """Without faults, a subscriber misses no message that was confirmed before its last one."""
    last = max(subscription.arrivals, default=0)
    for number, each in evidence.messages.items():
        is_due = each.address == NEWS and subscription.confirmed < number < each.confirmed < last
        if is_due and number not in subscription.arrivals:
            yield f"skipped: {subscription.name} never got {each}"
