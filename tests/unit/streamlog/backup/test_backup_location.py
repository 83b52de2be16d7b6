"""Damage, outages, a second writer and pruning never leave a backup that only seems to be whole."""

import asyncio
from random import Random

import pytest

from streamlog.backup import frames
from streamlog.model.command_failure import CommandFailed
from streamlog.model.object_store import StoreFailed, StoreUnavailable
from streamlog.tools.backup import following, partition_copy, repository, saving
from streamlog.tools.backup.housekeeping import BackupCatalog, lock_location, protect_from_pruning
from streamlog.tools.backup.progress import BackupProgress
from streamlog.tools.backup.repository import BackupDamaged, manifest_name, object_name, parts_of
from streamlog.tools.backup.retrying_store import RETRY_TIMEOUT_S, RetryingStore
from streamlog.tools.backup.verifying import find_damaged_objects


@pytest.fixture(autouse=True)
def each_part_has_an_object(monkeypatch):
    monkeypatch.setattr(repository, "PACKED_PART_BYTES_MAX", 0)


def manifests(world):
    numbers = world.complete(world.repository.backup_numbers())
    return [world.complete(world.repository.read_manifest(each)) for each in numbers]


def listed_objects(world):
    return sorted({object_name(part) for each in manifests(world) for part, _ in parts_of(each)})


@pytest.mark.parametrize("fault", ["is missing", "is cut short", "fails its checksum"])
def test_a_bad_object_stops_a_restore_before_it_changes_anything(world, fault):
    world.put((b"k", b"v"))
    manifest = world.save().manifest
    name = object_name(manifest.topics[0].partitions[0].chunks[0].part)
    content = world.store.content.pop(name)
    if fault != "is missing":
        world.store.content[name] = content[:-1] + b"?" * (fault != "is cut short")
    before, why = (
        world.topics(),
        f"{name} in memory {fault}; it holds records of partition 0 of topic c",
    )
    with pytest.raises(BackupDamaged, match=why):
        world.saved()
    assert world.topics() == before
    assert why in str(
        *world.complete(find_damaged_objects(world.repository, manifest, BackupProgress()))
    )
    if fault != "fails its checksum":
        with pytest.raises(BackupDamaged, match="--full"):
            world.save()
    world.save(full=True)
    assert world.saved() == world.read()


def test_a_damaged_manifest_affects_only_its_own_backup(world):
    for value in (b"1", b"2"):
        world.put((b"k", value))
        world.save()
    world.store.content[manifest_name(2)] += b"?"
    for attempt in (world.save, world.saved):
        with pytest.raises(BackupDamaged, match="000000000002 in memory fails its checksum"):
            attempt()
    assert len(world.saved(number=1)) == 1
    world.save(full=True)
    kinds = [each.kind for each in world.complete(BackupCatalog(world.repository).summaries())]
    assert kinds == ["regular", "damaged", "regular"]


def test_a_backup_that_found_the_store_full_does_not_exist_and_continues_later(world, monkeypatch):
    monkeypatch.setattr(partition_copy, "CHUNK_BYTES", 1)
    monkeypatch.setattr(frames, "READ_BYTES", 1)
    monkeypatch.setattr(saving, "PROGRESS_SAVE_INTERVAL_S", 0.5)
    for number in range(10):
        world.put((b"k", Random(number).randbytes(10_000)))
    room = 9

    async def before(verb, name):
        if verb == "put" and name.startswith("data"):
            await asyncio.sleep(1)
            if len(world.store.names("data")) == room:
                raise StoreFailed("full")

    world.store.before = before
    with pytest.raises(StoreFailed):
        world.save()
    assert manifests(world) == []
    room = 99
    assert world.save().written_bytes < 40_000
    assert (world.saved(), world.notes) == (world.read(), ["continuing an interrupted backup"])


def test_a_second_writer_is_refused_while_the_first_one_lives(world):
    async def write(token, seconds=0):
        async with lock_location(world.store, token, f"process {token}", world.notes.append):
            await asyncio.sleep(seconds)

    world.complete(world.store.put("locks/killed", b""))
    world.store.times_ms["locks/killed"] -= 61_000
    first = world.loop.create_task(write("a", 90))
    world.run(65)
    with pytest.raises(CommandFailed, match=r"another backup is writing to memory \(process a\)"):
        world.complete(write("b"))
    world.scheduler.complete(first, 30)
    assert world.store.content == {}


def test_a_renewal_that_is_under_way_does_not_bring_a_released_lock_back(world, monkeypatch):
    put = world.store.put

    async def slowly(*arguments):
        await asyncio.sleep(1)
        await put(*arguments)

    async def write():
        async with lock_location(world.store, "a", "process", world.notes.append):
            # Like a thread or a server, it goes on after a cancellation.
            monkeypatch.setattr(world.store, "put", lambda *each: asyncio.shield(slowly(*each)))
            await asyncio.sleep(10.5)

    world.complete(write())
    world.run(2)
    assert world.store.content == {}


def test_a_backup_that_is_repeated_at_once_waits_out_the_lock_of_the_killed_one(world):
    async def write():
        async with lock_location(world.store, "second", "process", world.notes.append):
            return world.loop.time() - killed_s

    world.complete(world.store.put("locks/killed", b""))
    killed_s = world.loop.time()
    world.run(10)
    assert 60 <= world.scheduler.complete(world.loop.create_task(write()), 70) <= 72
    assert (world.store.content, len(world.notes)) == ({}, 1)


def test_a_busy_store_is_waited_for_once(world):
    async def before(verb, name):
        if world.loop.time() < busy_until_s:
            raise StoreUnavailable("slow down")

    async def seconds_until_it_gives_up():
        began_s = world.loop.time()
        for name in ("data/1", "locks/1"):
            with pytest.raises(StoreUnavailable):
                await store.delete(name)
        return world.loop.time() - began_s

    store, world.store.before = RetryingStore(world.store, world.notes.append), before
    busy_until_s = world.loop.time() + 70
    world.scheduler.complete(world.loop.create_task(store.put("data/1", b"1")), 80)
    assert (world.store.content, len(world.notes)) == ({"data/1": b"1"}, 1)
    busy_until_s += 1_000
    waited_s = world.scheduler.complete(world.loop.create_task(seconds_until_it_gives_up()), 300)
    assert RETRY_TIMEOUT_S <= waited_s < RETRY_TIMEOUT_S + 10


def test_a_writer_that_lost_its_lock_stores_no_backup(world):
    late = world.saver()
    world.complete(late.save())
    for _ in range(2):
        world.save(interim=True)
    assert world.complete(BackupCatalog(world.repository).prune(None)) == [2]
    with pytest.raises(CommandFailed, match="another process"):
        world.complete(late.save())
    assert [each.number for each in manifests(world)] == [1, 3]


def test_another_cluster_cannot_add_to_the_location(world):
    manifest = world.save().manifest
    manifest.number, manifest.cluster_id = 2, "lost"
    world.complete(world.repository.commit_manifest(manifest))
    before = dict(world.store.content)
    with pytest.raises(CommandFailed, match="has the backups of cluster lost"):
        world.save(full=True)
    assert world.store.content == before


def test_pruning_leaves_exactly_what_the_kept_backups_and_other_people_need(world):
    async def interrupted_restore():
        async with protect_from_pruning(world.store, 2, "restore", until_success=True):
            raise InterruptedError

    foreign, catalog = (
        ["data/000000000099-0123456789abcdef", "data/holiday.jpg"],
        BackupCatalog(world.repository),
    )
    for name in foreign:
        world.complete(world.store.put(name, b""))
    with pytest.raises(InterruptedError):
        world.complete(interrupted_restore())
    for number in range(1, 9):
        world.put((b"k", b"%d" % number))
        world.run(2)
        world.save(full=number == 5, interim=number == 7)
        world.complete(catalog.prune(5_000))
        assert world.store.names("data") == listed_objects(world) + foreign
    assert {each.number: len(world.saved(number=each.number)) for each in manifests(world)} == {
        2: 2,
        6: 6,
        8: 8,
    }


def test_following_stays_seconds_behind_and_outlasts_outages(world, monkeypatch):
    async def away(*_):
        raise StoreFailed("away")

    monkeypatch.setattr(following, "PRUNE_INTERVAL_S", 0)
    monkeypatch.setattr(following, "REGULAR_BACKUP_INTERVAL_S", 50)
    reports, usual = list[object](), world.store.before
    task = world.loop.create_task(
        following.back_up_continuously(
            world.saver(), BackupCatalog(world.repository), 2, None, reports.append
        )
    )
    world.run(5)
    world.store.before = away
    world.run(5)
    world.store.before = usual
    world.stop(1)
    world.run(70)
    world.start(1)
    world.run(5)
    world.put((b"k", b"recent"))
    world.run(3)
    assert task.cancel()
    assert world.saved() == [(0, b"k", b"recent")]
    assert {type(each).__name__ for each in reports} >= {"StoreFailed", "ConnectionLost"}
    assert [each.is_interim for each in manifests(world)] == [False, True]


def test_a_failed_attempt_gives_its_room_back(world, monkeypatch):
    monkeypatch.setattr("streamlog.tools.backup.repository.PACK_BYTES", 1)
    world.put((b"k", b"v"))

    async def before(verb, name):
        if verb == "put" and world.store.names("data"):
            raise StoreFailed("full")

    world.store.before = before
    with pytest.raises(StoreFailed):
        world.save()
    assert world.store.content == {}


def test_an_exclusion_that_matches_nothing_is_pointed_out(world):
    world.complete(world.saver("dl*", "ordrs").save())
    assert world.notes == ["--exclude 'ordrs' matches no topic"]
