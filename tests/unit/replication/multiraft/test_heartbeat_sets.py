"""The agreement between two nodes about which groups a heartbeat speaks for."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from replication.multiraft.heartbeat_sets import (
    ReceivedHeartbeatSet,
    SentHeartbeatSet,
    hash_of_group_and_term,
    hash_of_led_groups,
)
from replication.transport.messages import HeartbeatAnswer, LedGroup
from replication.types import GroupId, ReplicaId, Term

BOOT = 77
LEADER = ReplicaId(1)


def _led(group_id: int, term: int = 1) -> LedGroup:
    return LedGroup(GroupId(group_id), Term(term), LEADER)


def _agree(led: SentHeartbeatSet, followed: ReceivedHeartbeatSet) -> None:
    """One exchange in which the receiver follows everything."""
    heartbeat = led.build_heartbeat(BOOT)
    if not followed.matches(heartbeat):
        followed.update_from_heartbeat(heartbeat)
    for group in list(followed.refused.values()):
        followed.follow(group)
    assert led.on_response(followed.build_response(1, ())) == []


def test_the_whole_set_goes_out_only_until_it_is_agreed() -> None:
    """Once agreed only version and hash are sent, and what changes."""
    led, followed = SentHeartbeatSet(), ReceivedHeartbeatSet()
    led.add(GroupId(1), Term(1), LEADER)
    led.add(GroupId(2), Term(1), LEADER)
    assert led.build_heartbeat(BOOT).groups == (_led(1), _led(2))
    _agree(led, followed)
    assert led.build_heartbeat(BOOT).groups is None
    assert followed.matches(led.build_heartbeat(BOOT))
    assert list(followed.followed) == [1, 2]
    led.remove(GroupId(1))
    assert led.build_heartbeat(BOOT).groups is None
    assert led.build_heartbeat(BOOT).changes == (LedGroup(GroupId(1), Term(0)),)
    assert not followed.matches(led.build_heartbeat(BOOT))
    _agree(led, followed)
    assert list(followed.followed) == [2]


def test_heartbeats_stay_small_while_the_set_never_rests() -> None:
    """Each answer is to a version that is over already, and still counts."""
    led, followed = SentHeartbeatSet(), ReceivedHeartbeatSet()
    for group_id in range(1_000):
        led.add(GroupId(group_id), Term(1), LEADER)
    _agree(led, followed)
    for group_id in range(100):
        heartbeat = led.build_heartbeat(BOOT)
        assert heartbeat.groups is None
        assert len(heartbeat.changes) <= 1
        followed.update_from_heartbeat(heartbeat)
        led.remove(GroupId(group_id))
        led.on_response(followed.build_response(1, ()))
    assert len(followed.followed) == 901


def test_removals_are_not_kept_for_ever_for_a_silent_peer() -> None:
    """It gets the whole set when it is back."""
    led, followed = SentHeartbeatSet(), ReceivedHeartbeatSet()
    led.add(GroupId(0), Term(1), LEADER)
    _agree(led, followed)
    for group_id in range(1, 5_000):
        led.add(GroupId(group_id), Term(1), LEADER)
        led.remove(GroupId(group_id))
    assert (led.build_heartbeat(BOOT).groups, led.build_heartbeat(BOOT).changes) == ((_led(0),), ())


STEPS = st.sampled_from(["add", "add", "remove", "send", "receive", "answer", "lose", "forget"])


@pytest.mark.long
@given(st.lists(st.tuples(STEPS, st.integers(0, 3)), min_size=30), st.booleans())
def test_the_receiver_agrees_only_to_a_set_that_the_sender_had(steps, knows_changes) -> None:
    """Whatever is lost, late or forgotten, and with a receiver of a release that knows no changes;
    two undisturbed exchanges bring it up to date."""
    led, followed = SentHeartbeatSet(), ReceivedHeartbeatSet()
    model, heartbeats, answers = {}, [], []
    calm = [("lose", 0), *[("send", 0), ("receive", 0), ("answer", 0)] * 2]
    for term, (step, n) in enumerate([*steps, *calm], start=1):
        if step == "add":
            led.add(n, Term(term), LEADER)
            model[n] = _led(n, term)
        elif step == "remove":
            led.remove(n)
            model.pop(n, None)
        elif step == "send":
            heartbeats.append((led.build_heartbeat(BOOT), dict(model)))
        elif step == "receive" and heartbeats:
            heartbeat, then = heartbeats.pop(n % len(heartbeats))
            understood = heartbeat if knows_changes else replace(heartbeat, changes=())
            agreed = followed.update_from_heartbeat(understood) is not None
            assert not agreed or followed.refused == then
            answers.append(HeartbeatAnswer(1, followed.version if agreed else 0))
        elif step == "answer" and answers:
            led.on_response(answers.pop(n % len(answers)))
        elif step == "lose":
            heartbeats, answers = [], []
        elif step == "forget":
            followed.forget()
    assert followed.refused == model


def test_the_hash_is_of_the_set_and_not_of_its_history() -> None:
    """Adding and removing in any order leaves the hash of what remains; terms count."""
    led = SentHeartbeatSet()
    for group_id in (5, 6, 7):
        led.add(GroupId(group_id), Term(group_id), LEADER)
    led.add(GroupId(5), Term(9), LEADER)
    led.remove(GroupId(6))
    led.remove(GroupId(6))
    assert led.build_heartbeat(BOOT).set_hash == hash_of_led_groups([_led(7, 7), _led(5, 9)])
    assert hash_of_group_and_term(GroupId(1), Term(2)) != hash_of_group_and_term(
        GroupId(2), Term(1)
    )


def test_a_new_process_of_the_leader_does_not_match() -> None:
    """Version and hash may be the same by chance or habit; the boot id is not."""
    led, followed = SentHeartbeatSet(), ReceivedHeartbeatSet()
    led.add(GroupId(1), Term(1), LEADER)
    _agree(led, followed)
    assert not followed.matches(led.build_heartbeat(BOOT + 1))
    assert followed.forget() == [1]
    assert not followed.matches(led.build_heartbeat(BOOT))


def test_a_group_in_another_term_is_dropped_and_asked_for_anew() -> None:
    """The receiver followed term 1; the set names term 2: that is not yet followed."""
    led, followed = SentHeartbeatSet(), ReceivedHeartbeatSet()
    led.add(GroupId(1), Term(1), LEADER)
    _agree(led, followed)
    led.add(GroupId(1), Term(2), LEADER)
    heartbeat = led.build_heartbeat(BOOT)
    assert followed.update_from_heartbeat(heartbeat) == [1]
    assert followed.followed == {}
    assert list(followed.refused) == [1]


def test_refusals_are_told_once_each_way() -> None:
    """A new refusal is news, the same again is not, its end is; old versions are not heard."""
    led = SentHeartbeatSet()
    led.add(GroupId(1), Term(1), LEADER)
    led.add(GroupId(2), Term(1), LEADER)
    refusing = HeartbeatAnswer(1, 2, (LedGroup(GroupId(2), Term(5)), LedGroup(GroupId(9), Term(5))))
    assert led.on_response(HeartbeatAnswer(1, 1, refusing.refused)) == []
    assert led.on_response(refusing) == [2]
    assert led.refused == {2: 5}
    assert led.on_response(refusing) == []
    assert led.on_response(HeartbeatAnswer(1, 2)) == [2]
    assert led.on_response(HeartbeatAnswer(1, 0)) == []
    assert led.build_heartbeat(BOOT).groups is not None


def test_a_group_that_is_not_followed_any_more_is_refused() -> None:
    """The receiver voted for another: the set stands, the group moves to the refusals."""
    led, followed = SentHeartbeatSet(), ReceivedHeartbeatSet()
    led.add(GroupId(1), Term(1), LEADER)
    _agree(led, followed)
    followed.mark_not_followed(GroupId(1))
    followed.mark_not_followed(GroupId(1))
    assert followed.matches(led.build_heartbeat(BOOT))
    assert list(followed.refused) == [1]
    assert followed.followed == {}
