"""A budget of bytes lets through what fits, in order, and never more."""

from __future__ import annotations

import asyncio

import pytest

from streamlog.serving.budget import ByteBudget


async def test_waiters_get_their_turn_in_order() -> None:
    """A small request does not overtake a large one that waits: no stream starves."""
    budget = ByteBudget(100)
    await budget.take(80)
    order: list[str] = []

    async def take(name: str, size: int) -> None:
        await budget.take(size)
        order.append(name)

    large = asyncio.ensure_future(take("large", 60))
    await asyncio.sleep(0)
    small = asyncio.ensure_future(take("small", 10))
    await asyncio.sleep(0)
    assert order == []
    budget.give_back(80)
    await asyncio.gather(large, small)
    assert order == ["large", "small"]
    assert budget.used == 70


async def test_what_is_larger_than_the_budget_goes_alone() -> None:
    """It could never be served otherwise."""
    budget = ByteBudget(100)
    await budget.take(500)
    waiter = asyncio.ensure_future(budget.take(1))
    await asyncio.sleep(0)
    assert not waiter.done()
    budget.give_back(500)
    await waiter
    assert budget.used == 1


async def test_a_cancelled_waiter_takes_nothing() -> None:
    """Whether it was cancelled before or after its turn came."""
    budget = ByteBudget(100)
    await budget.take(100)
    before = asyncio.ensure_future(budget.take(50))
    behind = asyncio.ensure_future(budget.take(40))
    await asyncio.sleep(0)
    before.cancel()
    with pytest.raises(asyncio.CancelledError):
        await before
    budget.give_back(100)
    behind.cancel()  # its turn has come in this very moment
    with pytest.raises(asyncio.CancelledError):
        await behind
    assert budget.used == 0


async def test_a_user_who_holds_little_does_not_wait_behind_one_who_holds_all() -> None:
    budget = ByteBudget(100)
    budget.overdraw(500, "large")
    large = asyncio.ensure_future(budget.take(0, "large"))
    await asyncio.sleep(0)
    assert budget.fits(12, "small")
    await budget.take(12, "small")
    small = asyncio.ensure_future(budget.take(12, "small"))
    await asyncio.sleep(0)
    assert not small.done()
    budget.give_back(12, "small")
    await small
    assert not large.done()
    budget.give_back(500, "large")
    await large


async def test_waiting_users_take_turns() -> None:
    budget, order = ByteBudget(100), []

    async def use(user: str) -> None:
        await budget.take(100, user)
        order.append(user)
        await asyncio.sleep(0)
        budget.give_back(100, user)

    await asyncio.gather(*map(use, "aaaabb"))
    assert "".join(order) == "aababa"
    assert (budget.used, budget.has_waiters) == (0, False)


async def test_small_users_do_not_starve_a_request_larger_than_the_limit() -> None:
    budget = ByteBudget(100)
    await budget.take(1, "small")
    large = asyncio.ensure_future(budget.take(500, "large"))
    await asyncio.sleep(0)
    assert not budget.fits(1, "other")
    budget.give_back(1, "small")
    await large
