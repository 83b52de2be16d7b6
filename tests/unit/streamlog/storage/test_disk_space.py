"""A store on a disk that others fill to the last byte: what was taken is kept, and it goes on by itself."""

import asyncio
import random
from dataclasses import replace

import pytest

from jepsen_like.sim.ports.disk import SimDisk
from replication.errors import DiskFull
from replication.types import HardState, ReplicaId, Term, WriteSequence
from streamlog.storage.disk_space import RESERVE_PATH, DiskSpace, SpaceRetryingDisk
from streamlog.storage.entry_codec import BatchEntryCodec
from streamlog.storage.store import NodeStore
from tests.support.simulated.store_harness import (
    IDENTITY,
    SMALL,
    SMALL_SEGMENTS,
    LoopClock,
    Recorder,
    append_values,
    content,
    creation_of,
    log_of,
    run,
)

RESERVE = 400_000
SETTINGS = replace(SMALL, disk_reserve_bytes=RESERVE, unwritten_bytes_max=1 << 20)
UNLIMITED = 1 << 60


class Stored:
    """A store on the disk, with its reserve."""

    def __init__(self, disk: SimDisk) -> None:
        self.disk, self.listener = disk, Recorder()
        self.told: list[str] = []
        self.space = DiskSpace(
            disk, RESERVE, on_full=self.told.append, on_room=lambda: self.told.append("room")
        )
        self.patient = SpaceRetryingDisk(disk, self.space)
        self.store = NodeStore(
            self.patient,
            LoopClock(),
            IDENTITY,
            codec=BatchEntryCodec(),
            settings=SETTINGS,
            segment_settings_of=lambda _: SMALL_SEGMENTS,
            space=self.space,
        )

    async def started(self):
        await self.store.start(self.listener)
        return self

    def fill(self) -> None:
        """Others take all that is free, and what becomes free."""
        self.disk.faults.capacity_bytes = self.disk.volume.used_bytes()

    def reserve(self) -> int:
        return len(self.disk.content(RESERVE_PATH))


def test_what_was_taken_is_written_to_a_full_disk():
    """On the reserve. Records are refused, votes and reads are not; with room it goes on."""

    async def work():
        stored = await Stored(SimDisk()).started()
        assert stored.reserve() == RESERVE
        log = await stored.store.create(creation_of(1))
        written = append_values(log, 1, 1, [[random.Random(1).randbytes(150_000)]])
        stored.fill()
        await log.wait_until_durable()
        await stored.store.checkpoint_now()
        assert stored.reserve() < RESERVE
        log.save_hard_state(WriteSequence(2), HardState(Term(4), ReplicaId(1)))
        await log.wait_until_durable()
        with pytest.raises(DiskFull):
            log.check_room(1)
        assert "disk.reserve.bytes" in stored.told[-1]
        assert await content(log) == tuple(written)

        stored.disk.faults.capacity_bytes = UNLIMITED
        await asyncio.sleep(2)
        log.check_room(1)
        assert stored.told[-1] == "room"
        assert stored.reserve() == RESERVE
        assert stored.listener.failure is None
        await stored.store.stop()

    run(work())


def test_when_the_reserve_is_used_up_writes_wait_for_room():
    """They are not lost, and nothing fails."""

    async def work():
        stored = await Stored(SimDisk()).started()
        log = await stored.store.create(creation_of(1))
        stored.fill()
        stored.disk.faults.capacity_bytes -= RESERVE  # What is given up is taken by others.
        written = append_values(log, 1, 1, [[random.Random(1).randbytes(150_000)]])
        settled = asyncio.ensure_future(log.wait_until_durable())
        await asyncio.sleep(60)
        assert not settled.done()
        assert stored.reserve() == 0
        with pytest.raises(DiskFull):
            await stored.store.create(creation_of(2))
        with pytest.raises(DiskFull):  # Other limits are reached, too: this one must be told.
            log.check_room(1 << 40)
        stored.disk.faults.capacity_bytes = UNLIMITED
        await settled
        assert await content(log) == tuple(written)
        assert stored.listener.failure is None
        await stored.store.stop()

    run(work())


@pytest.mark.parametrize("others_take", [0, RESERVE], ids=["on the reserve", "waits for room"])
def test_a_node_starts_on_a_full_disk(others_take):
    """With nothing but its reserve; without one, as soon as there is room."""

    async def work():
        stored = await Stored(SimDisk()).started()
        log = await stored.store.create(creation_of(1))
        written = append_values(log, 1, 1, [[b"value" * 1_000]])
        await log.wait_until_durable()
        stored.fill()
        again = Stored(stored.disk.crash(random.Random(2)))
        again.disk.faults.capacity_bytes -= others_take
        starting = asyncio.ensure_future(again.started())
        if others_take:
            await asyncio.sleep(60)
            assert not starting.done()
            assert again.told
            again.disk.faults.capacity_bytes = UNLIMITED
        await starting
        assert await content(log_of(again.store)) == tuple(written)
        await again.store.stop()

    run(work())


def test_logs_that_snapshots_keep_short_go_on():
    """So that topics can be deleted, and groups go on, on most of the reserve."""

    async def work():
        stored = await Stored(SimDisk()).started()
        records = await stored.store.create(creation_of(1))
        metadata = await stored.store.create(creation_of(2, freed_by_snapshots=True))
        stored.fill()
        await asyncio.sleep(2)
        with pytest.raises(DiskFull):
            records.check_room(1)
        metadata.check_room(RESERVE // 2)
        with pytest.raises(DiskFull):
            metadata.check_room(RESERVE * 3 // 4 + 1)
        await stored.store.stop()

    run(work())


def test_a_stop_does_not_wait_for_room():
    """It fails what waits; a later start has all that was durable."""

    async def work():
        stored = await Stored(SimDisk()).started()
        log = await stored.store.create(creation_of(1))
        written = append_values(log, 1, 1, [[b"small"]])
        await log.wait_until_durable()
        stored.fill()
        stored.disk.faults.capacity_bytes -= RESERVE
        append_values(log, 2, 1, [[random.Random(1).randbytes(150_000)]])
        await asyncio.sleep(5)
        stored.patient.stop_waiting()
        await stored.store.stop()
        stored.disk.faults.capacity_bytes = UNLIMITED
        again = await Stored(stored.disk.process_killed()).started()
        assert (await content(log_of(again.store)))[:1] == tuple(written)
        await again.store.stop()

    run(work())


def test_the_reserve_follows_its_setting():
    """Also to nothing; without one there is no file."""

    async def work():
        stored = await Stored(SimDisk()).started()
        for wanted in (RESERVE // 2, RESERVE, 0):
            stored.space.set_reserve_bytes(wanted)
            await asyncio.sleep(2)
            assert stored.reserve() == wanted
        await stored.store.stop()

    run(work())
