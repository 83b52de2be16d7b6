"""This module checks that a session of Service Bus has one holder, and keeps its order and state."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations
from math import inf

from jepsen_like.sim.protocols.evidence import CARTS, Delivery, Evidence, Tenure


def violations(evidence: Evidence) -> Iterator[str]:
    """Run all checks. They hold at any moment."""
    for one, other in combinations(evidence.tenures, 2):
        have_overlapped = one.granted < other.served and other.granted < one.served
        if one.session == other.session and have_overlapped:
            yield f"two holders: {one} and {other}"
    yield from _wrong_states(evidence)
    copies = evidence.copies()
    for each in [each for each in evidence.deliveries if each.source == CARTS]:
        message = evidence.messages[each.message]
        tenure = _tenure_of(evidence, each)
        if message.session != tenure.session:
            yield f"wrong session: {tenure} got {message}"
        for earlier in evidence.messages.values():
            others = copies.get((CARTS, earlier.number), [])
            is_before = earlier.line == message.line and earlier.number < message.number
            is_stored = others or earlier.confirmed < inf
            if is_before and is_stored and not any(_precedes(d, each, tenure) for d in others):
                yield f"session out of order: {each} has overtaken {earlier}"


def _tenure_of(evidence: Evidence, delivery: Delivery) -> Tenure:
    held = [each for each in evidence.tenures if each.holder == delivery.consumer]
    return [each for each in held if each.granted < delivery.arrived][-1]


def _precedes(earlier: Delivery, later: Delivery, tenure: Tenure) -> bool:
    """Return whether a message was completed, or was with the holder, when a later one was sent."""
    if earlier.outcome == "acknowledged" and earlier.settled < later.arrived:
        return True
    is_held = earlier.consumer == later.consumer and tenure.granted < earlier.arrived
    return is_held and earlier.arrived < later.arrived and later.sent < earlier.committed


def _wrong_states(evidence: Evidence) -> Iterator[str]:
    """With one holder at a time, writes take effect in the order in which they began."""
    for read in [each for each in evidence.states if each.value != each.began]:
        calls = [each for each in evidence.states if each.session == read.session]
        known = max((each.value for each in calls if each.answered < read.began), default=0)
        written = [each.value for each in calls if each.value == each.began]
        if read.value < known or read.value not in (0, *written):
            yield f"wrong session state: {read} follows the state {known}"
