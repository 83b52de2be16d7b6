"""This module checks the promises that queues, consumer groups and topics make in every protocol."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import permutations
from math import inf

from jepsen_like.sim.messaging.evidence import LOG
from jepsen_like.sim.protocols.evidence import LIST, STREAM, Delivery, Evidence


def missing(evidence: Evidence) -> Iterator[str]:
    """Find the confirmed messages, and the entries of the stream, that nobody has acknowledged.

    An element of a list is lost if the reply to its pop is. So each pop that got no answer excuses
    as many elements as it has asked for.
    """
    done = {(d.source, d.message) for d in evidence.deliveries if d.outcome == "acknowledged"}
    owed = [(group, number) for group in evidence.groups for _, number in evidence.entries or ()]
    owed += [each for each in _confirmed(evidence) if each[0] not in (STREAM, LOG)]
    excuses = evidence.unanswered[LIST]
    for source, number in [each for each in owed if each not in done]:
        excuses -= source == LIST
        if source != LIST or excuses < 0:
            yield f"lost: {evidence.messages[number]} never came out of {source}"


def violations(evidence: Evidence) -> Iterator[str]:
    """Run the checks that need not wait for any message."""
    for queue, message in evidence.stored_twice:
        yield f"doubled: {queue} has stored message {message} twice"
    if evidence.entries is not None:
        yield from _in_topic(evidence, STREAM, [number for _, number in evidence.entries])
    if evidence.logged is not None:
        yield from _in_topic(evidence, LOG, evidence.logged)
    firsts = [(f"{d.consumer} of {d.source}", d.message) for d in evidence.deliveries if d.is_first]
    yield from reordered(evidence, firsts)
    for copies in evidence.copies().values():
        yield from _repeated(evidence, copies)


def reordered(evidence: Evidence, arrivals: Iterable[tuple[str, int]]) -> Iterator[str]:
    """Check that each receiver gets the messages of one line in the order of their sending."""
    latest: dict[tuple[str, ...], int] = {}
    for receiver, number in arrivals:
        if number < latest.get(line := (receiver, *evidence.messages[number].line), 0):
            yield f"reordered: {receiver} got message {number} after {latest[line]}"
        latest[line] = number


def _confirmed(evidence: Evidence) -> list[tuple[str, int]]:
    confirmed = [each for each in evidence.messages.values() if each.confirmed < inf]
    return [(to, each.number) for each in confirmed for to in evidence.destinations(each)]


def _in_topic(evidence: Evidence, topic: str, numbers: list[int]) -> Iterator[str]:
    counts = Counter(numbers)
    for to, number in _confirmed(evidence):
        if to == topic and not counts[number]:
            yield f"lost: {topic} lacks {evidence.messages[number]}"
    for number, count in counts.items():
        if count > 1:
            yield f"doubled: {topic} has message {number} {count} times"
    yield from reordered(evidence, [(topic, each) for each in numbers])


def _repeated(evidence: Evidence, copies: list[Delivery]) -> Iterator[str]:
    """Judge the copies of one message that came from one source."""
    released = min((each.settled for each in copies if each.outcome == "released"), default=inf)
    for one, other in permutations(copies, 2):
        is_later = one.sent <= other.sent and (not one.is_marked or one.arrived < other.sent)
        if other.is_marked is None:
            if one.sent in evidence.unbroken[other.sent]:  # Only a failure may repeat a pop.
                yield f"popped twice: {other} follows {one}"
        elif is_later and not other.is_marked and other.sent < released:
            yield f"doubled, or not marked as redelivered: {other} follows {one}"
        if one.outcome == "acknowledged" and one.committed < other.sent:
            yield f"delivered after its acknowledgement: {other} follows {one}"
        is_confirmed = other.needs_lock and other.committed < inf
        if is_confirmed and one.outcome == "acknowledged" and one.committed < other.settled:
            yield f"settled without its lock: {other} follows {one}"
