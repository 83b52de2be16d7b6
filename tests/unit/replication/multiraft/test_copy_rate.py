"""Copies to learners keep to a pace."""

from __future__ import annotations

import asyncio

import pytest

from jepsen_like.sim.ports.clock import SimClock
from jepsen_like.sim.ports.scheduler import Scheduler
from replication.multiraft.copy_rate import CopyRateLimiter


def seconds_for(rate: int, pieces: list[int], *, copies: int = 1, pause_s: float = 0.0) -> float:
    """How long so many copies of these pieces take together, after a pause."""
    scheduler = Scheduler(1)
    loop = scheduler.new_loop("node")
    pace = CopyRateLimiter(SimClock(loop), lambda: rate)

    async def copy() -> None:
        for size in pieces:
            await pace.wait_to_send(size)

    async def work() -> None:
        await asyncio.sleep(pause_s)
        await asyncio.gather(*(copy() for _ in range(copies)))

    begun = scheduler.now
    scheduler.complete(loop.create_task(work()), 3_600)
    took = scheduler.now - begun - pause_s
    scheduler.dispose([loop])
    return took


def test_all_copies_share_the_pace() -> None:
    """What one takes, another does not have; the last piece is not waited for."""
    assert 9.7 <= seconds_for(1_000, [1_000] * 11) <= 10.1
    assert 8.7 <= seconds_for(1_000, [1_000] * 5, copies=2) <= 9.1


def test_a_pause_is_not_made_up_for() -> None:
    """Copies that begin later do not come in a burst."""
    assert seconds_for(1_000, [1_000] * 11, pause_s=60) >= 9.7


def test_nothing_is_bounded_at_zero() -> None:
    """As fast as it can."""
    assert seconds_for(0, [1 << 30] * 100) < 0.1


@pytest.mark.parametrize(("new_rate", "expected_s"), [(0, 10), (1_000, 13), (5, 590)])
def test_a_new_rate_applies_to_copies_that_are_waiting(new_rate: int, expected_s: int) -> None:
    """Three copies wait for 1,000 bytes each, of which the first ten seconds allow 100."""
    scheduler = Scheduler(1)
    loop = scheduler.new_loop("node")
    rates = [10]
    limiter = CopyRateLimiter(SimClock(loop), lambda: rates[-1])

    async def copy() -> None:
        loop.call_later(10, rates.append, new_rate)
        await asyncio.gather(*(limiter.wait_to_send(1_000) for _ in range(4)))

    began_s = scheduler.now
    scheduler.complete(loop.create_task(copy()), 3_600)
    assert scheduler.now - began_s == pytest.approx(expected_s, abs=2)
    scheduler.dispose([loop])
