"""The order of one group's file work, where its files can not be cut."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import cast

import pytest

from replication.errors import LogCorrupt, StorageFailed
from replication.types import GroupId
from streamlog.storage.group.group_files import REPAIR_TIMEOUT_S, LogHost, SegmentFileWorker
from streamlog.storage.group.write_queue import WriteQueue
from streamlog.storage.segments.segment_log import SegmentLog
from tests.support.simulated.store_harness import run

GROUP = GroupId(1)


class DamagedSegments:
    """Implements SegmentLog as far as cuts go."""

    pending_bytes = 0

    def __init__(self) -> None:
        self.needs_cut = self.damaged = True

    async def cut_files(self) -> None:
        await asyncio.sleep(0.001)
        if self.damaged:
            raise LogCorrupt(GROUP, "a file", "rot")
        self.needs_cut = False


class NoDirectAppends:
    has_direct_appends = False

    def direct_appends(self) -> list[object]:
        return []


class World:
    """Implements LogHost for the files of one group."""

    def __init__(self) -> None:
        self.segments = DamagedSegments()
        self.failure: StorageFailed | None = None
        self.ran: list[str] = []
        self.tasks: list[asyncio.Task[None]] = []
        queue = cast("WriteQueue", NoDirectAppends())
        self.files = SegmentFileWorker(GROUP, queue, cast("LogHost", self), write_bytes=1)
        self.files.segments = cast("SegmentLog", self.segments)

    def spawn(self, work: Coroutine[None, None, None], name: str) -> None:
        self.tasks.append(asyncio.create_task(work, name=name))

    def fail(self, error: StorageFailed) -> None:
        self.failure = error
        self.files.fail(error)

    def begin(self, name: str, *, before_cut: bool) -> asyncio.Task[None]:
        async def job() -> None:
            self.ran.append(name)
            if name == "repair":
                self.segments.damaged = False

        return asyncio.create_task(self.files.run_exclusively(job, before_cut=before_cut))


@pytest.mark.parametrize("help_first", [True, False])
def test_other_jobs_wait_for_the_cut_and_the_cut_for_help(*, help_first: bool) -> None:
    """In whatever order they come. Help that does not help is no end."""

    async def work() -> None:
        world = World()
        durable = world.files.pause_for_truncation()
        durable()
        calls = [("useless", True), ("repair", True), ("checkpoint", False)]
        for name, before_cut in calls if help_first else reversed(calls):
            world.begin(name, before_cut=before_cut)
            await asyncio.sleep(0.1)
        assert world.ran == (
            ["useless", "repair", "checkpoint"]
            if help_first
            else ["repair", "checkpoint", "useless"]
        )
        assert (world.segments.needs_cut, world.failure) == (False, None)

    run(work())


def test_nothing_helps_before_the_truncation_is_durable() -> None:
    """What it takes away may count until then, as another one of before is being waited for."""

    async def work() -> None:
        world = World()
        world.files.pause_for_truncation()()
        await asyncio.sleep(0.1)
        durable = world.files.pause_for_truncation()
        world.begin("repair", before_cut=True)
        await asyncio.sleep(0.1)
        assert world.ran == []
        durable()
        await asyncio.sleep(0.1)
        assert world.ran == ["repair"]
        assert (world.segments.needs_cut, world.failure) == (False, None)

    run(work())


def test_help_is_waited_for_so_long_and_no_longer() -> None:
    """However often something is tried in between; whoever waits for the files hears of it."""

    async def work() -> None:
        world = World()
        waiting = world.begin("checkpoint", before_cut=False)
        for _ in range(10):
            await asyncio.sleep(REPAIR_TIMEOUT_S / 11)
            assert world.failure is None
            await world.begin("useless", before_cut=True)
        await asyncio.sleep(REPAIR_TIMEOUT_S / 5)
        assert "rot" in str(world.failure)
        with pytest.raises(StorageFailed, match="rot"):
            await waiting
        with pytest.raises(StorageFailed, match="rot"):
            await world.begin("late", before_cut=True)
        assert all(task.done() for task in world.tasks)

    run(work())


def test_a_disk_that_fails_ends_the_waiting() -> None:
    async def work() -> None:
        world = World()
        world.files.pause_for_truncation()()
        await asyncio.sleep(0.1)
        world.fail(StorageFailed("fsync", "EIO"))
        await asyncio.sleep(0.1)
        assert all(task.done() for task in world.tasks)
        assert "EIO" in str(world.failure)

    run(work())
