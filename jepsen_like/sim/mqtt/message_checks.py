"""This module judges which messages arrived in an MQTT seed. Each check yields violations as text."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from math import inf

from jepsen_like.sim.messaging.checks import in_force
from jepsen_like.sim.mqtt.evidence import SHARED, TOPICS, WILLS, Evidence, Message, Receiver


def missing(evidence: Evidence, *names: str) -> Iterator[str]:
    """Find the messages that must still arrive at the named receivers, or at all that exist."""
    for name in names or evidence.receivers:
        receiver = evidence.receivers[name]
        if receiver.visit is None or receiver.visit.ended == inf:
            for each in _outstanding(evidence, receiver):
                yield f"lost: {name} never got {each}"
            if receiver.visit:
                yield from _retained_missing(evidence, name, receiver)


def violations(evidence: Evidence) -> Iterator[str]:
    """Run the checks that hold at any moment."""
    for name, receiver in evidence.receivers.items():
        yield from _doubled(evidence, name, receiver)
        yield from _reordered(evidence, name, receiver)
        if not (receiver.visit and receiver.visit.is_resumed):  # Its subscriptions are unknown.
            yield from _unwanted(evidence, name, receiver)
        if receiver.visit:
            yield from _skipped(evidence, name, receiver)


def _is_subscribed(receiver: Receiver, message: Message) -> bool:
    changes = receiver.changes_for(message.topic)
    return any(each.binds for each in in_force(changes, message.number, message.acknowledged))


def _is_promised(evidence: Evidence, message: Message) -> bool:
    if message.topic != WILLS:
        return message.acknowledged < inf and not message.is_empty
    visit = evidence.visits[message.number]
    may_be_cancelled = visit.has_said_goodbye or (visit.terms.will_delay_s and visit.terms.expiry_s)
    return visit.accepted < visit.ended < inf and not may_be_cancelled


def _outstanding(evidence: Evidence, receiver: Receiver) -> Iterator[Message]:
    arrived = {each.message for each in receiver.arrivals if not each.is_retained}
    for number, each in evidence.messages.items() if receiver.qos else ():
        if (
            number not in arrived
            and _is_promised(evidence, each)
            and _is_subscribed(receiver, each)
        ):
            yield each


def _skipped(evidence: Evidence, name: str, receiver: Receiver) -> Iterator[str]:
    """A connection that has ended may lack its last messages, but none before those that it got."""
    got = [evidence.messages[each.message] for each in receiver.arrivals if not each.is_retained]
    for each in _outstanding(evidence, receiver):
        if any(
            (later.topic, later.qos) == (each.topic, each.qos) and _follows(later, each)
            for later in got
        ):
            yield f"skipped: {name} got a later message, but not {each}"


def _follows(later: Message, earlier: Message) -> bool:
    if (later.publisher, later.qos) == (earlier.publisher, earlier.qos):
        return later.number > earlier.number
    return later.number > earlier.acknowledged


def _doubled(evidence: Evidence, name: str, receiver: Receiver) -> Iterator[str]:
    """Only a delivery at QoS 1 may be repeated, with the DUP flag and on another connection."""
    live = [each for each in receiver.arrivals if not each.is_retained]
    counts = Counter(each.message for each in live if not (each.qos == 1 and each.is_repeated))
    for (number, _), count in Counter((each.message, each.visit) for each in live).items():
        counts[number] = max(counts[number], count)
    for number, count in counts.items():
        if count > evidence.messages[number].copies_max:
            yield f"doubled: {name} got {count} copies of {evidence.messages[number]}"


def _reordered(evidence: Evidence, name: str, receiver: Receiver) -> Iterator[str]:
    """Check the order of the first arrivals for each publisher, topic and QoS."""
    latest: dict[tuple[object, ...], int] = {}
    arrived: set[int] = set()
    for each in receiver.arrivals:
        if each.is_retained or each.message in arrived:
            continue
        arrived.add(each.message)
        message = evidence.messages[each.message]
        gets_every_copy = name != SHARED and each.qos and _is_subscribed(receiver, message)
        if message.copies_max == 1 or gets_every_copy:
            member = evidence.visits[each.visit].client_id if name == SHARED else ""
            line = member, message.publisher, message.topic, message.qos, each.qos
            if each.message < latest.get(line, 0):
                yield f"reordered: {name} got {message} after message {latest[line]}"
            latest[line] = each.message


def _unwanted(evidence: Evidence, name: str, receiver: Receiver) -> Iterator[str]:
    for each in receiver.arrivals:
        message = evidence.messages[each.message]
        changes = receiver.changes_for(message.topic)
        if not changes or any(not c.binds for c in in_force(changes, each.message, each.moment)):
            yield f"not subscribed: {name} got {message}"
        elif each.visit and each.qos != min(message.qos, receiver.qos):
            yield f"wrong QoS: {name} got {message} at QoS {each.qos}"
        elif each.is_retained and message not in _last(evidence, message.topic, changes[0].began):
            yield f"wrong retained message: {name} got {message}"


def _last(evidence: Evidence, topic: str, moment: int) -> list[Message]:
    """Return the messages that a topic may retain at this moment or later."""
    retained = [each for each in evidence.messages.values() if each.retain and each.topic == topic]
    stored = [each for each in retained if each.acknowledged < moment]
    return [each for each in retained if not any(_follows(later, each) for later in stored)]


def _retained_missing(evidence: Evidence, name: str, receiver: Receiver) -> Iterator[str]:
    got = {evidence.messages[each.message].topic for each in receiver.arrivals if each.is_retained}
    for topic in TOPICS:
        if receiver.qos and topic not in got and (changes := receiver.changes_for(topic)):
            last = _last(evidence, topic, began := changes[0].began)
            is_stored = any(each.acknowledged < began for each in last)
            if is_stored and all(each.qos and not each.is_empty for each in last):
                yield f"lost: {name} never got the retained message of {topic}"
