"""This module recovers a disk that a power cut left, and checks the result.

1. The store must start, because every enumerated state is a legal one.
2. It must contain exactly what was promised, byte for byte, and report no corruption. That covers
   entries, hard state, creations, deletions, the log's start, terms, memberships, producers and
   snapshots.
3. It must accept new small and large entries, votes, and a new Raft group.
4. After another power cut, recovery must find both the old and the new data.

For some states, chosen by their digest, the power is also cut right after the first recovery. That
must change nothing.
"""

from __future__ import annotations

import random
from collections.abc import Coroutine, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

from jepsen_like.crash_states.pending import Playback
from jepsen_like.crash_states.promise import (
    Entry,
    GroupHistory,
    GroupPromise,
    Held,
    ProducerBatches,
    Promise,
    Snapshot,
)
from jepsen_like.crash_states.record import Record
from jepsen_like.crash_states.recording_disk import LATENCY, InstantDisk, RecordingDisk
from jepsen_like.crash_states.stored_node import PRODUCERS, NodeSettings, StoredNode, entries_of
from jepsen_like.crash_states.virtual_time import VirtualLoop, run
from jepsen_like.sim.ports.volume import Volume
from replication.types import GroupCreation, GroupId, HardState, Membership
from streamlog.storage.group.group_log import GroupLog
from streamlog.storage.identity import load_identity
from streamlog.storage.segments.log_state import LogState, restore_log_state
from streamlog.storage.store import NodeStore

LATER_S: Final = 1_000.0
"""The clock's value when a recovery begins, which is later than the recorded workload's."""
NEW_GROUP: Final = 99
"""The id of the first Raft group that is created after a recovery."""
_TWICE_ONE_IN: Final = 4
"""One in this many states gets a second power cut right after its recovery."""

Producers = tuple[tuple[int, ProducerBatches], ...]


class Violation(Exception):
    """Recovery failed, or broke a promise."""


@dataclass(frozen=True, slots=True)
class GroupView:
    """A view holds everything that is compared about one recovered Raft group."""

    creation: GroupCreation
    entries: tuple[Entry, ...]
    end: int
    start: int
    start_term: int
    hard_state: HardState
    terms: tuple[tuple[int, int], ...]
    memberships: tuple[tuple[int, Membership], ...]
    producers: Producers
    producers_of_start: Producers
    data_end: int
    snapshot: Snapshot


Views = dict[GroupId, GroupView]


def judge(volume: Volume, promise: Promise, settings: NodeSettings, digest: str) -> None:
    """Raise Violation if recovery from this disk breaks a promise. The volume is modified."""
    rng = random.Random(digest)
    if int(digest, 16) % _TWICE_ONE_IN == 0:
        life = _Life(volume, settings)
        promise = life.run(life.recover(promise))
        volume = life.power_cut(rng)
    life = _Life(volume, settings)
    promise = life.run(life.recover_and_go_on(promise, rng))
    life = _Life(life.power_cut(rng), settings)
    life.run(life.recover(promise))


def _brief(view: GroupView) -> str:
    end = view.entries[-1].end if view.entries else view.start
    return f"[{view.start}, {end}) in {len(view.entries)} entries, {view.hard_state}"


def record_recovery(volume: Volume, promise: Promise, settings: NodeSettings, seed: int) -> Record:
    """Recover and then write on a recording disk, and return the record for further power cuts.

    Once the store has started, whatever recovery found counts as promised. The volume is modified.
    Raises Violation if the recovery or a write fails.
    """
    record = Record()
    record.promised(promise)
    _recover_recorded(record, volume, settings, seed)
    return record


def record_after_kill(record: Record, point: int, settings: NodeSettings, seed: int) -> Record:
    """Return the record up to `point`, followed by a kill, a recovery and some writes.

    The page cache survives a kill, so the next process also sees unsynced data. Raises Violation if
    the recovery or a write fails.
    """
    playback = Playback(Volume())
    for event in record.events[: point + 1]:
        playback.play(event)
    begun = record.until(point)
    _recover_recorded(begun, playback.live, settings, seed)
    return begun


def _recover_recorded(record: Record, volume: Volume, settings: NodeSettings, seed: int) -> None:
    """Record a recovery and some writes, which extend copies of the Raft groups' histories."""
    rng = random.Random(seed)
    promise = record.promise
    histories: dict[GroupId, GroupHistory] = {}
    groups: dict[GroupId, GroupPromise] = {}
    for group_id, promised in promise.groups.items():
        before = promised.history
        histories[group_id] = GroupHistory(
            before.creation,
            before.states[: promised.ceiling + 1],
            before.snapshots[: promised.snapshot_ceiling + 1],
        )
        groups[group_id] = replace(promised, history=histories[group_id])
    record.promised(replace(promise, groups=groups))
    node = StoredNode(RecordingDisk(record, rng, LATENCY, volume), record, histories, rng, settings)

    async def live() -> None:
        await node.start()
        await _write_more(node, sorted(node.store.logs))

    try:
        run(live(), LATER_S)
    except Exception as error:
        raise Violation(f"{type(error).__name__}: {error}") from error


class _Life:
    """A life is one process that runs a store on the disk."""

    def __init__(self, volume: Volume, settings: NodeSettings) -> None:
        self._disk = InstantDisk(volume=volume)
        self._settings = settings
        self._loop = VirtualLoop(LATER_S)

    def run(self, work: Coroutine[Any, Any, Promise]) -> Promise:
        """Run a coroutine, and then end the process without a graceful stop."""
        try:
            return self._loop.run_until_complete(work)
        except Violation:
            raise
        except Exception as error:
            raise Violation(f"{type(error).__name__}: {error}") from error
        finally:
            self._loop.abandon()

    def power_cut(self, rng: random.Random) -> Volume:
        """Cut the power, and return the volume that the next process finds."""
        return self._disk.crash(rng).volume

    async def recover(self, promise: Promise) -> Promise:
        """Start the store, check it against the promise, and return its contents as the new
        promise.
        """
        node = StoredNode(self._disk, Record(), {}, random.Random(0), self._settings)
        return await self._recover(node, promise)

    async def recover_and_go_on(self, promise: Promise, rng: random.Random) -> Promise:
        """Recover like `recover`, write more until it is durable, and return the new promise."""
        record = Record()
        histories: dict[GroupId, GroupHistory] = {}
        node = StoredNode(self._disk, record, histories, rng, self._settings)
        found = await self._recover(node, promise)
        histories.update({g: promised.history for g, promised in found.groups.items()})
        record.promised(found)
        await _write_more(node, sorted(histories))
        return record.promise

    async def _start(self, node: StoredNode) -> NodeStore:
        store = await node.recover()
        recovered = store.recovery_result
        assert recovered is not None
        for group in recovered.groups:
            if group.damage is not None:
                raise Violation(f"group {group.replay.group_id} lost its log: {group.damage}")
        if recovered.gaps:
            raise Violation(f"a crash is taken for rot of the journal: {recovered.gaps}")
        if recovered.damaged_checkpoints:
            raise Violation(f"a checkpoint is damaged: {recovered.damaged_checkpoints}")
        if store.unknown_directories:
            raise Violation(f"nothing accounts for {store.unknown_directories}")
        return store

    async def _recover(self, node: StoredNode, promise: Promise) -> Promise:
        store = await self._start(node)
        identity = await load_identity(self._disk)
        assert identity is not None
        if promise.directory_id not in {None, identity.directory_id}:
            raise Violation("the directory has another identity")
        if promise.running and not store.had_unclean_shutdown:
            raise Violation("an unclean stop passes for a clean one")
        found = await _look(store)
        groups: dict[GroupId, GroupPromise] = {}
        for group_id in sorted({*promise.groups, *found}):
            kept = _check_group(group_id, promise.groups.get(group_id), found.get(group_id))
            if kept is not None:
                groups[group_id] = kept
        return Promise(groups, int(identity.directory_id), running=True)


async def _look(store: NodeStore) -> Views:
    """Return a view of each of the store's Raft groups."""
    views: Views = {}
    for group_id, log in sorted(store.logs.items()):
        assert isinstance(log, GroupLog)
        state = log.segment_log.state
        restored, end = restore_log_state(log.log_state(log.start.end), "the start's state")
        if end != log.start.end:
            raise Violation(f"group {group_id}: the state of the start, {log.start}, is of {end}")
        views[group_id] = GroupView(
            creation=log.creation,
            entries=await entries_of(log),
            end=log.end.end,
            start=log.start.end,
            start_term=log.start.term,
            hard_state=log.hard_state,
            terms=tuple(log.terms),
            memberships=tuple(log.memberships),
            producers=_producers(state),
            producers_of_start=_producers(restored),
            data_end=state.data_end,
            snapshot=await log.load_snapshot(),
        )
    return views


def _producers(state: LogState) -> Producers:
    found: dict[int, ProducerBatches] = {}
    for producer_id in PRODUCERS:
        known = state.producer(producer_id)
        if known is not None:
            batches = tuple(
                (b.base_sequence, b.last_sequence, b.base_offset, b.last_offset)
                for b in known.batches
            )
            found[producer_id] = ProducerBatches(known.epoch, batches)
    return tuple(sorted(found.items()))


def _check_group(
    group_id: GroupId, promise: GroupPromise | None, view: GroupView | None
) -> GroupPromise | None:
    """Raise Violation unless the Raft group is as promised, and return its new promise."""
    if view is None:
        if promise is not None and promise.created and not promise.delete_asked:
            raise Violation(f"group {group_id} is gone")
        return None
    if promise is None:
        raise Violation(f"group {group_id} is there, and was never asked for")
    creation = promise.history.creation
    if view.creation.local_replica_id != creation.local_replica_id:
        raise Violation(
            f"group {group_id} is there as replica {view.creation.local_replica_id}, expected "
            f"{creation.local_replica_id}"
        )
    if promise.deleted:
        raise Violation(f"group {group_id} was deleted, and is there again")
    start = view.start
    if not promise.start_floor <= start <= promise.start_ceiling:
        raise Violation(
            f"group {group_id} begins at {start}, expected {promise.start_floor} to "
            f"{promise.start_ceiling}"
        )
    snapshots = promise.history.snapshots[promise.snapshot_floor : promise.snapshot_ceiling + 1]
    if view.snapshot not in snapshots:
        raise Violation(f"group {group_id} has snapshot {view.snapshot}, expected {snapshots}")
    held = _match(group_id, promise, view)
    expected = _view_of(held, creation, start, view.snapshot)
    for name in GroupView.__slots__:
        is_, should = getattr(view, name), getattr(expected, name)
        if is_ != should:
            raise Violation(f"group {group_id}: {name} is {is_}, expected {should}")
    return GroupPromise(
        GroupHistory(creation, [held], [view.snapshot]),
        created=True,
        # Any later life may apply a log start that is in the journal.
        start_floor=start,
        start_ceiling=promise.start_ceiling,
    )


def _view_of(held: Held, creation: GroupCreation, start: int, snapshot: Snapshot) -> GroupView:
    data_end, producers = held.folded(held.end)
    _, producers_of_start = held.folded(start)
    return GroupView(
        creation=creation,
        entries=held.entries_from(start),
        end=max(start, held.end),
        start=start,
        start_term=held.term_before(start),
        hard_state=held.hard_state,
        terms=tuple(held.terms_from(start)),
        memberships=held.memberships_from(creation.membership, start),
        producers=tuple(sorted(producers.items())),
        producers_of_start=tuple(sorted(producers_of_start.items())),
        data_end=data_end,
        snapshot=snapshot,
    )


def _match(group_id: GroupId, promise: GroupPromise, view: GroupView) -> Held:
    """Return the possible state that matches the view. Raises Violation if none does."""
    possible = promise.history.possible(promise.floor, promise.ceiling)
    for held in possible:
        if held.hard_state == view.hard_state and held.entries_from(view.start) == view.entries:
            return held
    first, last = possible[0], possible[-1]
    raise Violation(
        f"group {group_id} holds {_brief(view)}; expected one of {len(possible)} states from "
        f"{first} (reported complete) to {last} (asked for)"
    )


async def _write_more(node: StoredNode, numbers: Sequence[int]) -> None:
    """Make a few writes of every kind, and wait until they are durable."""
    for number in numbers:
        before = node.now(number)
        node.hard_state(number, before.hard_state.term + 1, 1)
        node.append(number, [0])
        node.append(number, [300, 200])
        node.append(number, [5_000])
        node.produce(number, PRODUCERS[0], 100)
    # An earlier life may already have created a new Raft group.
    new = max([NEW_GROUP - 1, *numbers]) + 1
    await node.create(new)
    node.append(new, [100])
    await node.settled(*numbers, new)
