"""The rule that divides a limit among users."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from streamlog.model.shares import (
    ANONYMOUS,
    SharedLimit,
    limit_for_hard_maximum,
    limit_with_reserve,
)


def fill(shares, user):
    while shares.may_take(user):
        shares.take(user)
    return shares.held_by(user)


@pytest.mark.parametrize("user", [ANONYMOUS, "alice"])
@pytest.mark.parametrize("limit", [0, 1, 7, 256])
def test_a_user_who_is_alone_gets_exactly_the_limit(user, limit):
    assert not SharedLimit(limit).may_take(user, limit + 1)
    assert fill(SharedLimit(limit), user) == limit


def test_each_further_user_gets_half_of_the_remaining_reserve():
    shares = SharedLimit(256)
    assert [fill(shares, user) for user in "abcde"] == [256, 32, 16, 8, 4]


def test_the_largest_user_cannot_take_what_a_small_user_releases():
    shares = SharedLimit(256)
    fill(shares, "large")
    with shares.holding("small", 10):
        assert shares.used == 266
    assert (shares.available_to("large"), shares.available_to("small")) == (0, 32)


def test_a_user_who_has_overdrawn_the_limit_leaves_the_reserve_to_others():
    shares = SharedLimit(256)
    shares.take("large", 1_000)
    assert (shares.available_to("large"), shares.available_to("small")) == (0, 32)


@pytest.mark.long
def test_a_limit_within_a_maximum_leaves_room_for_its_reserve():
    for maximum in range(1_000):
        shares = SharedLimit(limit_for_hard_maximum(maximum))
        assert sum(fill(shares, user) for user in "abcdefghijkl") <= maximum


@pytest.mark.long
@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(-60, 60))))
def test_the_total_stays_below_the_ceiling(steps):
    shares = SharedLimit(100)
    for user, amount in steps:
        if amount < 0:
            shares.release(user, min(-amount, shares.held_by(user)))
        elif shares.may_take(user, amount):
            shares.take(user, amount)
        assert shares.used == sum(map(shares.held_by, "abc")) < limit_with_reserve(100)
