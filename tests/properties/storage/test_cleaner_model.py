"""The cleaner of a real store is compared with a list of records, with a crash at every step.

A program appends batches of both formats, gives orders, cleans and installs copies. Before each
change of the disk during a cleaning or an install, the test takes the disk that a power cut would
leave, and the one that a killed process would leave. A store must start on each, serve something
that a reader may see, and reach exactly the model's records when it cleans again.
"""

import copy
import random
from contextlib import contextmanager
from dataclasses import replace
from typing import NamedTuple
from unittest.mock import patch

import pytest
from hypothesis import HealthCheck, example, given, settings
from hypothesis import strategies as st

from jepsen_like.sim.ports.disk import SimDisk
from replication.raft.effects import LeaderNoOp
from replication.types import Offset, Position, Term, WriteSequence
from streamlog.model import batch as format_
from streamlog.model.batch import iterate_frames
from streamlog.model.kafka_records import records_of
from streamlog.model.record_set import encode_payload, new_compressor
from streamlog.model.settings.topic import TopicConfig
from streamlog.partitions.kafka_validation import validate_kafka_batch
from streamlog.protocols.kafka.records.batches import parse_produced_batch
from streamlog.storage.entry_codec import BatchEntryCodec, cleaning_order_draft
from streamlog.storage.group.cleaning import (
    CleaningSettings,
    drop_unneeded_history_files,
    is_cleaning_due,
)
from streamlog.storage.history import rewriter
from streamlog.storage.segments.orders import Erasure
from streamlog.storage.segments.segment_resources import SegmentSettings
from streamlog.v1.record_pb2 import RecordSet
from tests.support import kafka_batches
from tests.support.kafka_batches import BASE_MS, Event
from tests.support.simulated.store_harness import Recorder, creation_of, log_of, new_store, run
from tests.support.tiers import tiered

SEGMENTS = SegmentSettings(segment_bytes=1_024, index_interval_bytes=256)
CHANGES = {
    "mkdir",
    "rename",
    "remove",
    "remove_tree",
    "sync_directory",
    "write",
    "write_durable",
    "sync",
}
CODEC = BatchEntryCodec()


class Shape(NamedTuple):
    """The sizes, which are tiny, so that a few records fill batches, files and the key map."""

    slot_bits: int = 12
    map_bytes: int = 1 << 20
    file_bytes: int = 600
    merged_bytes: int = 200
    span_max: int = 1 << 30


KEYS = st.sampled_from([b"a", b"b", b"c", b"d", b"", b"long" * 20])
EVENTS = st.builds(
    Event,
    value=st.none() | st.binary(max_size=3) | st.just(b"large" * 40),
    key=KEYS | KEYS | KEYS | st.none(),
    headers=st.sampled_from([(), (("h", b"1"), ("h", None))]),
    timestamp_ms=st.integers(BASE_MS - 5, BASE_MS + 5),
)
SHARES = st.sampled_from([0.0, 0.3, 0.6, 1.0, 1.0])
WRITES = st.tuples(
    st.just("write"),
    st.lists(EVENTS, min_size=1, max_size=6),
    st.sampled_from(["native", "stamped", "none", "gzip"]),
)
ORDERS = st.one_of(
    st.tuples(st.just("compact"), SHARES, SHARES),
    st.tuples(st.just("compact"), SHARES, SHARES),
    st.tuples(st.just("merge"), SHARES),
    st.tuples(st.just("trim"), st.sampled_from([0.1, 0.4, 1.0])),
    st.tuples(st.just("erase"), KEYS),
)
ROUNDS = st.tuples(
    st.lists(WRITES | WRITES | WRITES | st.just(("elect",)), min_size=1, max_size=8),
    st.lists(ORDERS, min_size=1, max_size=2),
    st.sampled_from([[("clean",)], [("clean",)], [("clean",), ("install",)], []]),
).map(lambda parts: [step for part in parts for step in part])
PROGRAMS = st.lists(ROUNDS, min_size=1, max_size=3).map(
    lambda rounds: [s for r in rounds for s in r]
)
SHAPES = st.builds(
    Shape,
    slot_bits=st.sampled_from([0, 1, 12]),
    map_bytes=st.sampled_from([1, 1 << 20]),
    file_bytes=st.sampled_from([300, 600, 1 << 20]),
    merged_bytes=st.sampled_from([200, 1 << 18]),
    span_max=st.sampled_from([7, 1 << 30]),
)


class Model:
    """Every record that was written, by offset, and what the orders ask for."""

    def __init__(self):
        self.written = {}
        self.start = self.compact_below = self.tombstones_below = 0
        self.erased_below = {}

    def survivors(self):
        compacted = [(at, each) for at, each in self.written.items() if at < self.compact_below]
        latest = {each.key: at for at, each in compacted}

        def is_removed(at, each):
            is_tombstone = each.value is None and at < self.tombstones_below
            return (
                at < max(latest.get(each.key, 0), self.erased_below.get(each.key, 0))
                or is_tombstone
            )

        return {
            at: each
            for at, each in self.written.items()
            if at >= self.start and (each.key is None or not is_removed(at, each))
        }

    def check_unfinished(self, found):
        """Check the records of a replica that has yet to finish its cleaning."""
        assert self.survivors().items() <= found.items() <= self.written.items()
        latest = {each.key: at for at, each in self.written.items()}
        for each in found.values():
            assert each.key is None or latest[each.key] in found, "an old record has come back"


class Replica:
    """A store with one log, all of whose entries count as committed."""

    def __init__(self, disk, shape):
        self.disk, self.shape = disk, shape
        self.creation = replace(creation_of(1), slot_bits=shape.slot_bits)
        self.store = new_store(disk, segments=SEGMENTS)
        self.recorder = Recorder()
        self.writes = 0

    async def start(self):
        await self.store.start(self.recorder)
        await self.store.create(self.creation)
        self.log = log_of(self.store)
        assert not self.log.needs_install

    async def append(self, draft, term=None):
        base, term = self.log.end.end, Term(term or max(1, self.log.end.term))
        frame = draft.frame(base, term, slot_bits=self.shape.slot_bits)
        entries, frames = CODEC.split(self.creation, frame)
        self.writes += 1
        self.log.append(WriteSequence(self.writes), frames, entries)
        await self.log.wait_until_durable()

    async def order(self, **changes):
        order = replace(
            self.log.records.last_cleaning_order, position=self.log.end.end, erasure=None
        )
        await self.append(cleaning_order_draft(self.creation, replace(order, **changes), BASE_MS))

    async def clean(self):
        async def pace(_, *, is_read=True):
            pass

        records, shape = self.log.records, self.shape
        order = records.last_cleaning_order
        sizes = CleaningSettings(shape.file_bytes, None, 1, shape.map_bytes, bytes(16))
        await drop_unneeded_history_files(records, order)
        while is_cleaning_due(records, order):
            await (await self.log.begin_cleaning(order, sizes, pace)).run()
        self.log.release_cleaned_segments()
        await self.log.wait_until_durable()
        await self.log.resume_log_start_move()

    async def install(self):
        """Replace the log by a copy of itself, as its leader would send it."""
        log = self.log
        if (history := await log.copy_history()) is None:
            return
        installer = await log.begin_install(
            history.start, self.creation.membership, history.log_state, None, history.manifest
        )
        while frames := await history.read(200):
            await installer.write_history(frames)
        while installer.end.end < log.end.end:
            await installer.write(await log.read(installer.end.end, log.end.end, 500))
        history.close()
        await installer.finish()

    async def read(self):
        records, end = self.log.records, self.log.end.end
        records.check_history_reaches_log()
        found, (offset, _) = {}, records.start(self.log.start.end, end)
        start = offset
        while offset < self.creation.offset_at(end):
            frames = await records.read(offset, end, 400)
            for at, header in iterate_frames(frames):
                assert header.base_offset <= offset < header.end_offset
                payload, offset = header.payload(frames, at), Offset(header.end_offset)
                assert format_.is_payload_intact(header, payload)
                found |= {} if header.control else events_of(header, payload)
        return {at: each for at, each in found.items() if at >= start}


def events_of(header, payload):
    def field(message, name):
        return getattr(message, name) if message.HasField(name) else None

    events = {
        header.base_offset + each.offset_delta: Event(
            field(each, "value"),
            field(each, "key"),
            tuple((h.name, field(h, "value")) for h in each.headers),
            header.max_timestamp_ms
            if header.has_append_time
            else header.first_timestamp_ms + each.timestamp_delta_ms,
        )
        for each in records_of(header, payload)
    }
    assert len(events) == header.record_count
    assert all(each.timestamp_ms <= header.max_timestamp_ms for each in events.values())
    return events


def native_draft(events, creation):
    records = [
        {
            "key": each.key,
            "value": each.value,
            "headers": [{"name": name, "value": value} for name, value in each.headers],
            "offset_delta": number,
            "timestamp_delta_ms": each.timestamp_ms - events[0].timestamp_ms,
        }
        for number, each in enumerate(events)
    ]
    encoded = encode_payload(RecordSet(records=records), new_compressor())
    draft = format_.draft_of_payload(
        encoded.payload,
        topic_id=creation.topic_id,
        partition=creation.partition,
        record_count=len(events),
        timestamp_ms=events[0].timestamp_ms,
        codec=encoded.codec,
        uncompressed_bytes=encoded.uncompressed_bytes,
    )
    draft.max_timestamp_ms = max(each.timestamp_ms for each in events)
    draft.payload_checksum = format_.payload_crc32c(draft, draft.payload)
    return draft


class Program:
    """Runs steps on a replica and on the model, and collects the disks that crashes would leave."""

    def __init__(self, shape, seed, has_crashes):
        self.has_crashes = has_crashes
        self.replica, self.model = Replica(SimDisk(), shape), Model()
        self.creation, self.rng = self.replica.creation, random.Random(seed)
        self.boundaries = []
        self.crashes = []

    async def run(self, steps):
        await self.replica.start()
        for name, *arguments in [("elect",), *steps, ("clean",)]:
            await getattr(self, name)(*arguments)
            self.boundaries.append(self.replica.log.end.end)
        assert self.replica.recorder.failure is None

    @property
    def last(self):
        return self.replica.log.records.last_cleaning_order

    @property
    def end_offset(self):
        return self.creation.offset_at(self.replica.log.end.end)

    def boundary(self, share):
        return self.boundaries[round(share * (len(self.boundaries) - 1))]

    async def elect(self):
        no_op = CODEC.control(self.creation, LeaderNoOp(), BASE_MS)
        await self.replica.append(no_op, self.replica.log.end.term + 1)

    async def write(self, events, kind):
        creation = self.creation
        if kind == "native":
            draft = native_draft(events, creation)
        elif kind == "stamped":
            draft = native_draft(events, creation).with_append_time(
                time_ms := BASE_MS + self.end_offset
            )
            events = [each._replace(timestamp_ms=time_ms) for each in events]
        else:
            draft = parse_produced_batch(
                kafka_batches.batch(events, kind), creation.topic_id, creation.partition
            )
            worker = self.replica.store.segment_logs.resources.worker
            draft = await validate_kafka_batch(draft, TopicConfig(), worker)
        self.model.written |= dict(enumerate(events, self.end_offset))
        await self.replica.append(draft)

    async def compact(self, share, tombstone_share):
        model, end = self.model, self.boundary(share)
        model.compact_below = max(model.compact_below, self.creation.offset_at(end))
        removed_below = round(tombstone_share * model.compact_below)
        model.tombstones_below = max(model.tombstones_below, removed_below)
        await self.replica.order(
            rewrite_below=max(end, self.last.rewrite_below),
            compact_below=model.compact_below,
            required_below=model.tombstones_below,
            tombstones_below=model.tombstones_below,
        )

    async def merge(self, share):
        await self.replica.order(rewrite_below=max(self.boundary(share), self.last.rewrite_below))

    async def trim(self, share):
        start = self.model.start = max(self.model.start, round(share * self.end_offset))
        await self.replica.order(start=start, data_start=start)
        below = [each for each in self.boundaries if self.creation.offset_at(each) <= start]
        self.replica.log.log_start_committed(Position(max(below, default=0)))

    async def erase(self, key):
        self.model.erased_below[key], position = self.end_offset, self.replica.log.end.end
        await self.replica.order(rewrite_below=position, erasure=Erasure.from_keys([key], b"salt"))

    async def clean(self):
        with self.crashing():
            await self.replica.clean()
        assert await self.replica.read() == self.model.survivors()

    async def install(self):
        with self.crashing():
            await self.replica.install()
        assert await self.replica.read() == self.model.survivors()

    @contextmanager
    def crashing(self):
        disk, model = self.replica.disk, copy.deepcopy(self.model)

        def before(operation):
            if operation.kind in CHANGES:
                self.crashes.append((disk.crash_image(self.rng), model))
            if operation.kind == "sync_directory":  # A killed process leaves its unsynced names.
                self.crashes.append((SimDisk(volume=copy.deepcopy(disk.volume)), model))

        disk.faults.hook = before if self.has_crashes else None
        yield
        disk.faults.hook = None
        if self.has_crashes:
            self.crashes.append((disk.crash_image(self.rng), model))


async def recover(disk, shape, model, rng):
    """Check a disk after a crash, and return the disks that a second crash may leave soon after."""
    replica = Replica(disk, shape)
    await replica.start()
    model.check_unfinished(await replica.read())
    again = []
    disk.faults.hook = lambda _: again.append(disk.crash_image(rng))
    await replica.log.records.history.remove_unlisted_files()
    disk.faults.hook = None
    await replica.clean()
    assert await replica.read() == model.survivors()
    history = replica.log.records.history
    stored = {path.rpartition("/")[0] for path in disk.files() if ".history/0" in path}
    assert stored == {file.directory.path for file in history.files}
    return again


async def reopen(disk, shape, model):
    replica = Replica(disk, shape)
    await replica.start()
    model.check_unfinished(await replica.read())


def check(steps, shape, *, crashes):
    program = Program(shape, len(steps), crashes)
    with patch.multiple(
        rewriter, MERGED_BYTES=shape.merged_bytes, BATCH_OFFSETS_MAX=shape.span_max
    ):
        run(program.run(steps))
        for disk, model in program.crashes:
            for again in run(recover(disk, shape, model, program.rng))[-2:]:
                run(reopen(again, shape, model))
    return program


def put(key, value):
    return ("write", [Event(value, key), Event(b"large" * 40, None)], "none")


WRITTEN = [put(b"a", b"1"), put(b"b", b"1")], [put(b"b", b"2"), put(b"a", None)]
IN_THE_LOG = [*WRITTEN[0], ("compact", 1.0, 0.0), ("clean",), *WRITTEN[1], ("compact", 1.0, 1.0)]
"""A tombstone is compacted and removed at once, while the key's value is in the history."""
IN_THE_HISTORY = [*WRITTEN[0], ("merge", 1.0), ("clean",), *WRITTEN[1], ("merge", 1.0), ("clean",)]
IN_THE_HISTORY += [("compact", 1.0, 1.0)]
"""The same, but the tombstone is in a later file of the history already."""


@pytest.mark.long
@pytest.mark.parametrize(
    ("steps", "map_bytes"),
    [
        ([*IN_THE_LOG, ("clean",), ("install",)], 1 << 20),
        (IN_THE_HISTORY, 1 << 20),
        pytest.param(IN_THE_HISTORY, 1, marks=pytest.mark.exhaustive),
    ],
    ids=["install", "one-pass", "many-passes"],
)
def test_a_crash_at_any_step_does_not_bring_a_deleted_key_back(steps, map_bytes):
    program = check(steps, Shape(map_bytes=map_bytes, file_bytes=300), crashes=True)
    assert [each.key for each in program.model.survivors().values() if each.key] == [b"b"]
    assert len(program.crashes) > 50


PATIENT = settings(deadline=None, suppress_health_check=list(HealthCheck))


@settings(PATIENT, max_examples=40)
@given(PROGRAMS, SHAPES)
@example(IN_THE_LOG, Shape(map_bytes=1))
def test_the_cleaner_leaves_the_records_of_the_model(steps, shape):
    check(steps, shape, crashes=False)


@pytest.mark.parametrize("examples", tiered([3, 150], ci=1))
def test_the_cleaner_survives_a_crash_at_every_step(examples):
    @settings(PATIENT, max_examples=examples)
    @given(PROGRAMS, SHAPES)
    def holds(steps, shape):
        check(steps, shape, crashes=True)

    holds()


def test_a_copy_is_usable_only_with_the_order_that_led_to_its_history():
    """A new leader's commit, or an interrupted copy, may end between the history and that order."""

    async def copy_entry_by_entry():
        program = Program(Shape(), 0, has_crashes=False)
        await program.run(
            [put(b"a", b"1"), put(b"a", b"2"), put(b"b", b"1"), ("compact", 0.6, 0.0)]
        )
        log, usable = program.replica.log, {}
        history = await log.copy_history()
        assert history is not None
        installer = await log.begin_install(
            history.start, program.creation.membership, history.log_state, None, history.manifest
        )
        while frames := await history.read(200):
            await installer.write_history(frames)
        while (end := installer.end.end) < log.end.end:
            await installer.write(await log.read(end, log.end.end, 1))
            usable[installer.end.end] = installer.may_finish
        assert list(usable.values()) == [False, True]
        assert history.end_min == max(usable)

    run(copy_entry_by_entry())
