"""Declarations are compared by their effect, and are applied one stage after another."""

import asyncio

import pytest

from streamlog.tools.declarations import CALLS_AT_ONCE, apply_in_stages, find_mismatches


def test_a_queues_arguments_are_compared_by_their_effect():
    existing = {"durable": True, "arguments": {"x-overflow": "drop-head", "x-unknown": 1}}
    assert find_mismatches("queue", existing, {"durable": True, "arguments": {}}) == []
    wanted = {"arguments": {"x-message-ttl": 5}, "durable": False}
    assert find_mismatches("queue", existing, wanted) == [
        ("durable", True, False),
        ("x-message-ttl", None, 5),
    ]


def test_only_the_wanted_options_of_an_exchange_are_compared():
    existing = {"internal": True, "arguments": {"alternate-exchange": "rest", "x-unknown": 1}}
    assert find_mismatches("exchange", existing, {"internal": True}) == []
    assert find_mismatches("exchange", existing, {"arguments": {}}) == [
        ("alternate-exchange", "rest", None)
    ]


async def test_a_stage_runs_with_bounded_concurrency_and_ends_before_the_next():
    running, seen_together = [], []

    async def apply(change):
        running.append(change)
        seen_together.append(list(running))
        await asyncio.sleep(0)
        running.remove(change)

    queues = [{"queue": number} for number in range(2 * CALLS_AT_ONCE)]
    await apply_in_stages([queues, [], ["binding"]], apply)
    assert max(map(len, seen_together)) == CALLS_AT_ONCE
    assert seen_together[len(queues) :] == [["binding"]]


async def test_an_error_keeps_the_later_stages_from_starting():
    started = []

    async def refuse(change):
        started.append(change)
        raise ValueError(change)

    with pytest.raises(ValueError, match="new rule"):
        await apply_in_stages([["new rule"], ["old rule"]], refuse)
    assert started == ["new rule"]
