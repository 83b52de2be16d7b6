"""The checks of MQTT seeds report each broken promise, and allow what the specification allows."""

from dataclasses import replace

import pytest

from jepsen_like.sim.messaging.evidence import Change
from jepsen_like.sim.mqtt import message_checks, session_checks
from jepsen_like.sim.mqtt.evidence import (
    NEVER,
    STEADY,
    TOPICS,
    WILLS,
    Arrival,
    Evidence,
    Message,
    Receiver,
    Terms,
    Visit,
)

KEPT = Terms(clean_start=False, expiry_s=NEVER)
FIRST = Visit("lamp", KEPT, began=10, accepted=11, served=12, ended=60)


def sent(number, qos=2, **changed):
    return replace(Message(number, "p", TOPICS[0], qos, acknowledged=number + 1), **changed)


def judged(messages=(), arrivals=(), visits=(), *, has_faults=True, later=(), **receiver):
    """Return the kinds of violations, for a receiver that subscribed between the moments 7 and 9."""
    arrivals = [Arrival(each, 50) if isinstance(each, int) else each for each in arrivals]
    changes = {STEADY: [Change(True, 0, 7, 9), *later]}
    evidence = Evidence(
        has_faults,
        {each.began: each for each in visits},
        {each.number: each for each in messages},
        {"r": Receiver(changes=changes, arrivals=arrivals, **receiver)},
    )
    checks = message_checks.missing, message_checks.violations, session_checks.violations
    return [each.partition(":")[0] for check in checks for each in check(evidence)]


def test_a_subscription_holds_from_its_suback_until_its_unsubscribe():
    left = [Change(False, 0, 20, 22)]
    assert judged([sent(10)], later=left) == ["lost"]
    assert not judged([sent(8), sent(21), sent(30)], later=left)
    assert not judged([sent(8), sent(21)], [8, 21], later=left)
    assert judged([sent(30)], [30], later=left) == ["not subscribed"]
    assert not judged([sent(10)], qos=0)


@pytest.mark.parametrize(
    ("qos", "sends", "visit", "is_repeated", "is_legal"),
    [
        (0, 1, 2, False, False),
        (1, 1, 2, True, True),
        (1, 1, 2, False, False),
        (1, 1, 1, True, False),
        (1, 2, 1, False, True),
        (2, 2, 2, True, False),
    ],
)
def test_only_qos_1_may_arrive_twice(qos, sends, visit, is_repeated, is_legal):
    arrivals = [Arrival(10, 20, 1, qos), Arrival(10, 21, visit, qos, is_repeated)]
    assert judged([sent(10, qos, sends=sends)], arrivals) == ([] if is_legal else ["doubled"])


def test_a_delivery_has_the_lower_qos():
    assert judged([sent(10)], [Arrival(10, 20, 1, 2)], qos=1) == ["wrong QoS"]


def test_order_counts_for_each_publisher_topic_and_qos():
    assert judged([sent(10), sent(12)], [12, 10]) == ["reordered"]
    for other in (sent(12, 1), sent(12, publisher="q"), sent(12, topic=TOPICS[1])):
        assert not judged([sent(10), other], [12, 10])


def test_a_connection_that_has_ended_may_lack_only_its_last_messages():
    assert not judged([sent(10), sent(12)], [10], visit=FIRST)
    assert judged([sent(10), sent(12)], [12], visit=FIRST) == ["skipped"]


def test_the_retained_message_is_one_that_may_be_the_last():
    old, new = sent(1, retain=True), sent(3, retain=True)
    got, visit = [Arrival(1, is_retained=True)], Visit("lamp", Terms(), 5, 6)
    assert judged([old, new], got) == ["wrong retained message"]
    assert not judged([old, replace(new, acknowledged=8)], got)
    assert judged([replace(old, qos=1, sends=2), new], got) == ["wrong retained message"]
    assert judged([old], visit=visit) == ["lost"]
    assert not judged([old, replace(new, is_empty=True)], visit=visit)


def test_a_will_is_published_once_and_only_for_a_lost_connection():
    will, polite = [Message(10, "lamp", WILLS, 1)], replace(FIRST, has_said_goodbye=True)
    assert not judged(will, [10], [FIRST])
    assert judged(will, [], [FIRST]) == ["lost"]
    assert judged(will, [10, 10], [FIRST]) == ["doubled"]
    assert judged(will, [10], [replace(FIRST, served=55)]) == ["served after its will"]
    assert not judged(will, [], [polite])
    assert not judged(will, [10], [polite])
    assert judged(will, [10], [polite], has_faults=False) == ["will after DISCONNECT"]


def test_session_present_follows_from_the_earlier_connections():
    fresh, wrong = Visit("lamp", KEPT, 20, 21), ["wrong Session Present"]
    resumed = replace(fresh, is_resumed=True)
    assert not judged(visits=[FIRST, resumed])
    assert judged(visits=[FIRST, fresh]) == wrong
    assert judged(visits=[resumed]) == wrong
    assert judged(visits=[replace(FIRST, terms=Terms()), resumed]) == wrong
    assert judged(visits=[FIRST, replace(resumed, terms=Terms())]) == wrong
    assert not judged(visits=[Visit("lamp", Terms(), 1), FIRST, fresh])


def test_only_a_takeover_or_a_fault_ends_a_connection():
    rival, closed = Visit("lamp", Terms(), 20, 21), replace(FIRST, was_thrown_out=True)
    assert judged(visits=[replace(FIRST, served=22), rival]) == ["served after a takeover"]
    assert not judged(visits=[closed, rival], has_faults=False)
    assert judged(visits=[closed], has_faults=False) == ["closed without a cause"]
