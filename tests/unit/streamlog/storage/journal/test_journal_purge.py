"""A purge removes old frames from every file of the journal, and nothing that is still needed."""

import asyncio
import errno
import logging
import random
from dataclasses import replace
from itertools import pairwise

import pytest

from jepsen_like.sim.ports.disk import SimDisk
from jepsen_like.sim.ports.scheduler import silence
from replication.errors import StorageFailed
from replication.types import GroupId
from streamlog.storage.journal.file_supply import PURGE_PAUSE_S
from streamlog.storage.journal.journal import JournalSettings
from tests.support.simulated.client_world import ClientWorld
from tests.support.simulated.store_harness import (
    LATENCY,
    SMALL,
    Recorder,
    append_values,
    content,
    creation_of,
    log_of,
    new_store,
    run,
)
from tests.support.tiers import tiered

SECRET = b"a secret that must not stay"
INTERVAL_S = SMALL.journal_purge_interval_ms / 1000
QUIET = replace(SMALL, checkpoint_interval_ms=1e9)


def with_files(files_max):
    return replace(QUIET, journal=JournalSettings(file_bytes=64 << 10, files_max=files_max))


def holding(disk, directory="journal/"):
    return [p for p in disk.files() if p.startswith(directory) and SECRET in disk.content(p)]


async def started(disk, settings=QUIET):
    store = new_store(disk, settings)
    await store.start(Recorder())
    return store


async def write(log, flushes, value=SECRET):
    """Append entries, each in a flush of its own. Fifteen flushes fill a file."""
    written = []
    for _ in range(flushes):
        written += append_values(log, log.end.end + 1, 1, [[value]])
        await log.wait_until_durable()
    return written


@pytest.mark.parametrize("files_max", [3, 4, 8])
@pytest.mark.parametrize("flushes", [1, 20, 70])
def test_no_file_holds_what_was_journalled_before(files_max, flushes):
    """That covers live, free and recycled files, a frame that still waits, and a later power cut."""

    async def work():
        disk = SimDisk(latency=LATENCY)
        store = await started(disk, with_files(files_max))
        log = await store.create(creation_of(1))
        written = await write(log, flushes)
        assert holding(disk)
        written += append_values(log, log.end.end + 1, 1, [[SECRET]])
        await store.purge_journal()
        assert holding(disk) == []
        for seed in range(5):
            assert holding(disk.crash_image(random.Random(seed))) == []
        assert store.counters.journal_stalls == 0
        again = await started(disk.crash(random.Random(1)), with_files(files_max))
        assert await content(log_of(again)) == tuple(written)

    run(work())


def test_frames_that_wait_for_a_later_file_are_purged_too():
    async def work():
        disk = SimDisk(latency=LATENCY)
        store = await started(disk, with_files(8))
        log = await store.create(creation_of(1))
        for number in range(1, 60):
            append_values(log, number, 1, [[SECRET + random.Random(number).randbytes(3_000)]])
        await store.purge_journal()
        await log.wait_until_durable()
        assert holding(disk) == []

    run(work())


@pytest.mark.parametrize("files_max", [3, 4, 8])
def test_a_purge_ends_while_appends_continue(files_max):
    async def work():
        disk = SimDisk(latency=LATENCY)
        store = await started(disk, with_files(files_max))
        log = await store.create(creation_of(1))
        written = await write(log, 50)
        purge = asyncio.ensure_future(store.purge_journal())
        while not purge.done():
            assert len(written) < 500
            written += await write(log, 1, b"later")
        assert holding(disk) == []
        assert await content(log) == tuple(written)

    run(work())


@pytest.mark.parametrize("files_max", tiered([3, 4, 8], quick=1))
def test_either_checkpoint_is_enough_after_a_crash_at_any_step(files_max):
    """The newest checkpoint is damaged in each image, so recovery needs the older one's files."""

    async def crashes():
        disk, images = SimDisk(latency=LATENCY), []
        store = await started(disk, with_files(files_max))
        written = await write(await store.create(creation_of(1)), 50)
        await store.checkpoint_now()
        await store.checkpoint_now()

        def cut_power(operation):
            if operation.kind in {"write", "write_durable", "sync", "rename", "sync_directory"}:
                images.append(disk.crash_image(random.Random(len(images))))

        disk.faults.hook = cut_power
        await store.purge_journal()
        disk.faults.hook = None
        return tuple(written), images

    async def recovered(image):
        image.flip_bits(max(p for p in image.files() if p.endswith(".checkpoint")), 30)
        store = await started(image, with_files(files_max))
        assert not store.recovery_result.gaps
        return await content(log_of(store))

    written, images = run(crashes())
    assert len(images) > 20
    for image in images:
        assert run(recovered(image)) == written


def test_a_zeroed_first_file_is_not_taken_for_the_start_of_the_journal():
    """Without a checkpoint, recovery would otherwise begin there and find no log."""

    async def work():
        disk = SimDisk()
        store = await started(disk)
        await write(await store.create(creation_of(1)), 1)
        await store.purge_journal()
        disk = disk.process_killed()
        assert "journal/0000000000000001.journal" in disk.files()
        await disk.remove_tree("checkpoint")
        with pytest.raises(StorageFailed, match="there is no checkpoint"):
            await started(disk)

    run(work())


def test_many_deletions_share_few_purges():
    async def work():
        disk = SimDisk(latency=LATENCY)
        store = await started(disk)
        for number in range(1, 41):
            await write(await store.create(creation_of(number)), 1)
        await asyncio.sleep(10 * INTERVAL_S)
        assert store.purger.purge_count == 0
        for number in range(1, 41):
            await store.delete(GroupId(number))
            await asyncio.sleep(INTERVAL_S / 50)
        await asyncio.sleep(10 * INTERVAL_S)
        assert store.purger.purge_count == 2
        assert holding(disk, "") == []

    run(work())


def test_the_bytes_of_a_deleted_topic_leave_the_data_directory():
    with silence():
        world = ClientWorld()
        world.complete(world.store("orders", SECRET))
        assert holding(world.node(1).disk)
        world.complete(world.admin.delete_topic("orders"))
        world.run(INTERVAL_S + 1)
        assert holding(world.node(1).disk, "") == []
        world.dispose()


def test_the_records_of_a_replaced_log_leave_the_journal():
    async def work():
        disk = SimDisk()
        store = await started(disk)
        log = await store.create(creation_of(1))
        await write(log, 3)
        start = log.start
        install = await log.begin_install(
            start, log.creation.membership, log.log_state(start.end), None
        )
        await install.finish()
        assert holding(disk)
        await asyncio.sleep(INTERVAL_S + 1)
        assert holding(disk, "") == []

    run(work())


@pytest.mark.parametrize("end", ["stop", "kill", "power cut"])
@pytest.mark.parametrize("after_ms", [None, 5, 25])
def test_a_requested_purge_happens_after_a_restart(end, after_ms):
    """The process ends before the purge has begun, or `after_ms` into it."""

    async def first_life(disk):
        store = await started(disk)
        await write(await store.create(creation_of(1)), 40)
        await store.delete(GroupId(1))
        if after_ms is not None:
            await asyncio.sleep(INTERVAL_S - asyncio.get_running_loop().time() + after_ms / 1000)
            while store.purger.waiting_for is None:
                await asyncio.sleep(0.001)
            await asyncio.sleep(after_ms / 1000)
        assert store.purger.purge_count == 0
        if end == "stop":
            await store.stop()
        return disk.crash(random.Random(1)) if end == "power cut" else disk.process_killed()

    async def second_life(disk):
        await started(disk)
        await asyncio.sleep(INTERVAL_S + 1)
        assert holding(disk.crash(random.Random(2)), "") == []

    run(second_life(run(first_life(SimDisk(latency=LATENCY)))))


def test_a_purge_works_on_a_full_disk():
    """Its checkpoints use the reserve, and zeroing needs no space."""

    async def work():
        disk = SimDisk()
        store = await started(disk, replace(QUIET, disk_reserve_bytes=4 << 20))
        await write(await store.create(creation_of(1)), 40)
        disk.faults.capacity_bytes = disk.volume.used_bytes()
        await asyncio.sleep(2)
        await store.purge_journal()
        assert store.space.is_full
        assert holding(disk) == []

    run(work())


def test_a_purge_says_that_it_waits_for_space(caplog):
    async def work():
        disk = SimDisk()
        store = await started(disk)
        await write(await store.create(creation_of(1)), 3)
        disk.faults.capacity_bytes = disk.volume.used_bytes()
        store.space.set_reserve_bytes(1 << 20)
        purge = asyncio.ensure_future(store.purge_journal())
        await asyncio.sleep(150)
        assert not purge.done()
        disk.faults.capacity_bytes = 1 << 60
        await purge
        assert holding(disk) == []

    with caplog.at_level(logging.WARNING):
        run(work())
    (slow,) = (record for record in caplog.records if record.msg == "journal_purge_slow")
    assert slow.waiting_for == "a checkpoint, and the disk is full"


def test_a_file_that_cannot_be_overwritten_for_lack_of_space_is_removed():
    """That happens on copy-on-write file systems."""

    def refuse_zeros(operation):
        if (
            operation.kind == "write"
            and operation.path.endswith(".journal")
            and operation.offset > 0
        ):
            return OSError(errno.ENOSPC, "No space left on device")
        return None

    async def work():
        disk = SimDisk()
        store = await started(disk)
        log = await store.create(creation_of(1))
        await write(log, 40)
        disk.faults.hook = refuse_zeros
        await store.purge_journal()
        for seed in range(10):
            assert holding(disk.crash_image(random.Random(seed))) == []
        await write(log, 40, b"later")

    run(work())


@pytest.mark.parametrize("cause", ["stop", "disk error"])
def test_a_caller_learns_that_the_purge_did_not_end(cause):
    async def work():
        disk = SimDisk(latency=LATENCY)
        store = await started(disk)
        await write(await store.create(creation_of(1)), 3)
        purge = asyncio.ensure_future(store.purge_journal())
        await asyncio.sleep(0.001)
        if cause == "stop":
            await store.stop()
        else:
            disk.faults.hook = lambda operation: (
                OSError(errno.EIO, "I/O error") if operation.kind == "read" else None
            )
        with pytest.raises(StorageFailed):
            await purge
        with pytest.raises(StorageFailed):
            await store.purge_journal()

    run(work())


def test_a_purge_spreads_its_writes_over_time():
    """A flush would otherwise queue behind all the zeros of a new file."""

    async def work():
        disk, loop, times_s = SimDisk(), asyncio.get_running_loop(), []
        store = await started(disk, replace(QUIET, journal=JournalSettings(file_bytes=4 << 20)))
        await write(await store.create(creation_of(1)), 1)
        await asyncio.sleep(1)

        def note(operation):
            if operation.kind == "write" and operation.path.endswith(".new") and operation.offset:
                times_s.append(loop.time())

        disk.faults.hook = note
        await store.purge_journal()
        assert len(times_s) >= 3
        assert min(b - a for a, b in pairwise(times_s)) > 0.9 * PURGE_PAUSE_S
        assert holding(disk) == []

    run(work())
