"""The cache of the registry's answers is bounded, and callers share its questions."""

import asyncio

import pytest

from replication.tasks import TaskOwner
from streamlog.model.errors import Reason, StreamlogError
from streamlog.partitions.data_plane import log_task_failure
from streamlog.registry.lookup_cache import RegistryLookupCache


class Registry:
    def __init__(self, bytes_max=3):
        self.asked, self.is_down = [], False
        self.answers = RegistryLookupCache(self.ask, len, bytes_max, TaskOwner(log_task_failure))

    async def ask(self, key):
        self.asked.append(key)
        await asyncio.sleep(0)
        if self.is_down:
            raise StreamlogError(Reason.LEADERSHIP_LOST, "node 2 does not answer")
        return key


async def test_the_oldest_answers_make_room():
    registry = Registry()
    for key in ("a", "b", "c", "a", "dd", "c", "a"):
        assert await registry.answers.get(key) == key
    assert registry.asked == ["a", "b", "c", "dd", "a"]


async def test_unsatisfied_callers_share_the_question_that_follows_their_arrival():
    registry = Registry()
    await asyncio.gather(*(registry.answers.get("a", lambda _: False) for _ in range(50)))
    assert registry.asked == ["a", "a"]


async def test_a_cancelled_caller_does_not_end_the_question_of_others():
    registry = Registry()
    first, second = (asyncio.ensure_future(registry.answers.get("a")) for _ in range(2))
    await asyncio.sleep(0)
    first.cancel()
    assert (await second, registry.asked) == ("a", ["a"])


async def test_a_failed_question_is_a_definite_and_retriable_error():
    registry = Registry()
    registry.is_down = True
    with pytest.raises(StreamlogError, match="node 2 does not answer") as failed:
        await registry.answers.get("a")
    assert (failed.value.reason.info.retriable, failed.value.reason.info.indefinite) == (
        True,
        False,
    )
