"""This module judges the evidence of a messaging seed. Each check yields its violations as text."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from itertools import permutations
from math import inf

from jepsen_like.sim.messaging.evidence import (
    DELAYED,
    DIRECT,
    FORWARDED,
    PERMANENT,
    TO_LOG,
    Change,
    Delivery,
    Evidence,
)


def missing(evidence: Evidence, living: Collection[int]) -> Iterator[str]:
    """Find the confirmed messages that no client has acknowledged, not even as dead letters.

    `living` has the ids of the queues that still exist. A deleted queue owes nothing.
    """
    done = {(each.origin, each.message) for each in evidence.deliveries if each.is_acknowledged}
    for message, publish in evidence.publishes.items():
        owed = [DELAYED] if publish.exchange == DELAYED else []
        for name, changes in evidence.changes.get(publish.key, {}).items():
            binds = [c for c in in_force(changes, message, publish.confirmed) if c.binds]
            if any(name in (*PERMANENT, TO_LOG) or each.queue_id in living for each in binds):
                owed.append(name)
        for name in owed if publish.confirmed < inf else ():
            if (name, message) not in done:
                yield f"lost: message {message} was confirmed, but never came out of {name}"


def violations(evidence: Evidence) -> Iterator[str]:
    """Run the checks that hold at any moment."""
    yield from _misrouted(evidence)
    for queue, message in evidence.stored_twice:
        if queue != FORWARDED:
            yield f"doubled: {queue} has stored message {message} twice"
    for message, count in Counter(evidence.logged).items():
        if count > 1:
            yield f"doubled: the topic has message {message} {count} times"
    yield from _reordered(evidence, [(TO_LOG, each) for each in evidence.logged])
    single = [each for each in evidence.deliveries if each.queue != FORWARDED]
    firsts = [each for each in single if each.sent == evidence.first_sent[each.queue, each.message]]
    yield from _reordered(evidence, [(each.consumer, each.message) for each in firsts])
    copies: dict[tuple[str, int], list[Delivery]] = {}
    for each in single:
        copies.setdefault((each.queue, each.message), []).append(each)
    for one, other in [pair for each in copies.values() for pair in permutations(each, 2)]:
        if one.sent < other.sent and not other.redelivered:
            yield f"doubled, or not marked as redelivered: {other} follows {one}"
        if one.committed < other.arrived and not _was_under_way(evidence, other, one):
            yield f"delivered after its acknowledgement: {other} follows {one}"


def _was_under_way(evidence: Evidence, late: Delivery, acknowledged: Delivery) -> bool:
    """Return whether a broken link caused two copies, of which one was travelling to another node."""
    first, second = sorted((late.sent, acknowledged.sent))
    has_broken = first not in evidence.unbroken[second]
    return has_broken and late.node != acknowledged.node and late.sent < acknowledged.committed


def in_force(changes: list[Change], start: float, end: float) -> Iterator[Change]:
    """Yield the changes that were answered before `start`, and certainly not undone before `end`."""
    for each in changes:
        if each.answered < start and not any(
            other.binds != each.binds and other.answered > each.began and other.began < end
            for other in changes
        ):
            yield each


def _misrouted(evidence: Evidence) -> Iterator[str]:
    for each in evidence.deliveries:
        if (publish := evidence.publishes[each.message]).exchange == DIRECT:
            changes = evidence.changes[publish.key].get(each.origin, [])
            certain = in_force(changes, each.message, each.message)
            if not changes or any(not change.binds for change in certain):
                yield f"misrouted: {each} was published while {publish.key} was not bound"


def _reordered(evidence: Evidence, arrivals: Iterable[tuple[str, int]]) -> Iterator[str]:
    """Check that each receiver gets the messages of one channel and priority in order."""
    latest: dict[tuple[str, str, int], int] = {}
    for receiver, message in arrivals:
        publish = evidence.publishes[message]
        if message < latest.get(line := (receiver, publish.channel, publish.priority), 0):
            yield f"reordered: {receiver} got message {message} after {latest[line]}"
        latest[line] = message
