"""Whatever an application does with a consumer of a group: its committed positions stay, and what it
has in hand is not committed by itself.

The real parts (what is handed out, what is done, what is committed, the queue of commits) against a
coordinator that answers when it likes, and refuses or loses what it likes. The model is dumb: it
keeps what the application asked past or committed itself, and why each position was sent.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any, cast

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from streamlog.client import (
    CallPolicy,
    ClientError,
    ConsumerRecord,
    OffsetAndMetadata,
    TopicPartition,
)
from streamlog.client.consume.record_source import RecordSource
from streamlog.client.groups.commits import OffsetCommitQueue, PendingCommit
from streamlog.client.groups.committing import ConsumerCommitter
from streamlog.client.groups.member import LocalMemberState, PartitionId
from streamlog.client.groups.progress import ConsumerProgress
from streamlog.model.errors import Reason
from streamlog.v1 import group_service_pb2 as pb

PAIRS = [TopicPartition("t", 0), TopicPartition("t", 1)]
BATCH = 5
"""Records in a stored batch; the offset after each batch is a control record's."""


def next_record(offset: int) -> int:
    """From here on."""
    return offset + (offset % (BATCH + 1) == BATCH)


pairs = st.sampled_from(PAIRS)
offsets = st.integers(0, 40)


@dataclass(eq=False)
class State:
    """Of a PartitionFetch, what a RecordSource looks at."""

    topic: str
    partition: int
    position: int
    paused: bool = False


class Log:
    """Of a Fetcher, what a RecordSource asks: endless partitions, in turn."""

    def __init__(self) -> None:
        self.states: dict[TopicPartition, State] = {}
        self.turn = 0

    def state_of(self, topic_partition: TopicPartition) -> State | None:
        return self.states.get(topic_partition)

    def peek_batch(self) -> tuple[State, None] | None:
        held = list(self.states.values())
        self.turn += 1
        return (held[self.turn % len(held)], None) if held else None


class Source(RecordSource):
    """Its batches are numbers."""

    def _decode(self, state: Any, batch: Any) -> list[ConsumerRecord]:
        at = state.position
        end = at - at % (BATCH + 1) + BATCH
        state.position = end + 1
        return [ConsumerRecord("t", state.partition, n, 0, None, b"", ()) for n in range(at, end)]


@dataclass(frozen=True)
class Why:
    """Of a position that was sent."""

    automatic: bool
    moves: int
    """How often the application, or a reset, had put the partition elsewhere by then."""
    confirms: int
    """Once stored: what is below is done, because the application said so."""


@dataclass
class Known:
    """Of a partition, by the model."""

    through: int
    """The application asked for more after it was handed what is below, or committed that."""
    handed: int
    stored: int = -1
    moves: int = 0
    stored_moves: int = 0


@dataclass
class Noted(OffsetCommitQueue):
    """Knows why each position was sent."""

    note: Callable[[TopicPartition, int], Why] | None = None
    why: dict[tuple[int, PartitionId], Why] = field(default_factory=dict)

    def add(self, epoch: int, offsets: Any, *args: Any, **options: Any) -> PendingCommit:
        commit = super().add(epoch, offsets, *args, **options)
        assert self.note is not None
        for key, at in offsets.items():
            self.why[id(commit), key] = self.note(PAIRS[key[1]], at.offset)
        return commit


class CommittedPositions(RuleBasedStateMachine):
    """One member with two partitions."""

    def __init__(self) -> None:
        super().__init__()
        self.loop = asyncio.new_event_loop()
        self.log = Log()
        self.on_the_way: PendingCommit | None = None
        self.automatic = False
        self.source = Source(cast("Any", self.log), None, None)
        self.progress = self.source.gate = ConsumerProgress(self.source, lambda: True)
        self.commits = Noted()
        self.commits.note = self.why
        self.member = LocalMemberState(lambda: "m")
        nothing, metadata = cast("Any", None), cast("Any", SimpleNamespace(policy=CallPolicy()))
        self.committing = ConsumerCommitter(
            "g",
            self.commits,
            self.progress,
            nothing,
            nothing,
            metadata,
            nothing,
            nothing,
            automatic=True,
        )
        self.committing.member = self.member
        self.known: dict[TopicPartition, Known] = {}
        self.iterator: Iterator[ConsumerRecord] = iter(())
        self.epoch = 0
        self.give(dict.fromkeys(PAIRS))

    def teardown(self) -> None:
        self.loop.close()

    def give(self, committed: dict[TopicPartition, int | None]) -> None:
        """The coordinator gives these anew; nothing of earlier grants is on the way."""
        self.epoch += 1
        self.member.on_join_sent(0)
        told = pb.MemberAssignment(member_epoch=self.epoch)
        for topic_partition in PAIRS:
            hold = self.member.owned_by_name.get(topic_partition)
            grant = self.epoch if topic_partition in committed or hold is None else hold.grant_epoch
            told.assigned.add(
                topic_id=7, topic="t", partition=topic_partition.partition, grant_epoch=grant
            )
        self.member.apply_assignment(told, 0)
        for topic_partition, offset in committed.items():
            begin = 0 if offset is None else offset
            self.log.states[topic_partition] = State("t", topic_partition.partition, begin)
            self.known[topic_partition] = Known(begin, begin, -1 if offset is None else offset)
            self.progress.start_partition(topic_partition, begin, offset)

    def why(self, topic_partition: TopicPartition, offset: int) -> Why:
        known = self.known[topic_partition]
        confirms = 0 if self.automatic else min(offset, known.handed)
        return Why(self.automatic, known.moves, confirms)

    def do(self, work: Callable[[], object]) -> None:
        """The parts want to run in an event loop."""

        async def run() -> None:
            work()

        self.loop.run_until_complete(run())

    def asked(self) -> None:
        self.progress.on_read_requested()
        for known in self.known.values():
            known.through = known.handed

    def hand(self, records: list[ConsumerRecord]) -> None:
        for record in records:
            known = self.known[TopicPartition(record.topic, record.partition)]
            known.handed = record.offset + 1

    # The application.

    @rule(limit=st.integers(1, 12))
    def take_some(self, limit: int) -> None:
        """As `getmany`."""

        def work() -> None:
            self.asked()
            batch = self.source.take_batch(limit)
            self.hand(batch.records if batch else [])

        self.do(work)

    @rule()
    def iterate(self) -> None:
        """As `async for`, which takes the next batch when one is through."""

        def work() -> None:
            record = next(self.iterator, None)
            if record is None:
                self.asked()
                self.iterator = self.source.iterate() or iter(())
                record = next(self.iterator)
            else:
                topic_partition = TopicPartition(record.topic, record.partition)
                self.known[topic_partition].through = self.known[topic_partition].handed
            self.hand([record])

        self.do(work)

    @rule(topic_partition=pairs, offset=offsets)
    def seek(self, topic_partition: TopicPartition, offset: int) -> None:
        def work() -> None:
            self.source.end_iteration()
            self.log.states[topic_partition].position = offset
            self.progress.on_seek(topic_partition)

        self.do(work)
        self.known[topic_partition].moves += 1
        self.known[topic_partition].handed = offset

    @rule(topic_partition=pairs, offset=offsets)
    def reset(self, topic_partition: TopicPartition, offset: int) -> None:
        """By a policy: the position was not in the log."""

        def work() -> None:
            self.source.end_iteration()
            self.log.states[topic_partition].position = offset
            self.progress.start_partition(topic_partition, offset, None)

        in_hand = self.progress.has_records_in_process(topic_partition)
        self.do(work)
        known = self.known[topic_partition]
        known.moves, known.handed = known.moves + 1, offset
        if not in_hand:
            known.through = offset

    @rule()
    def commit_all(self) -> None:
        self.do(lambda: self.committing.commit_nowait(None, lambda *_: None))

    @rule(topic_partition=pairs, offset=offsets)
    def commit_one(self, topic_partition: TopicPartition, offset: int) -> None:
        chosen = {topic_partition: OffsetAndMetadata(offset)}
        self.do(lambda: self.committing.commit_nowait(chosen, lambda *_: None))

    # By itself.

    @rule()
    def commit_automatically(self) -> None:
        offered = self.progress.unsent_offsets(PAIRS)
        for topic_partition, offset in offered.items():
            assert offset <= next_record(self.known[topic_partition].through), (
                "records in hand are committed"
            )
        self.automatic = True
        self.do(lambda: self.committing.commit_processed(PAIRS))
        self.automatic = False

    @rule()
    def send(self) -> None:
        if self.on_the_way is None:
            self.on_the_way = self.commits.next()

    @precondition(lambda self: self.on_the_way is not None)
    @rule(fate=st.sampled_from(["stored", "stored", "refused", "lost", "stored and lost"]))
    def answer(self, fate: str) -> None:
        commit, self.on_the_way = self.on_the_way, None
        assert commit is not None
        if "stored" in fate:
            self.store(commit)
        if "lost" in fate:
            self.do(self.commits.on_stream_lost)  # it is sent again
        else:
            refused = Reason.METADATA_TOO_LARGE
            error = ClientError("no", reason=refused.name, code=refused.info.code)
            answer = error if fate == "refused" else None
            self.do(lambda: self.commits.on_response(commit.sequence, answer))

    def store(self, commit: PendingCommit) -> None:
        for key, at in commit.offsets.items():
            known, why = self.known[PAIRS[key[1]]], self.commits.why[id(commit), key]
            if why.automatic and why.moves == known.stored_moves:
                assert at.offset >= known.stored, "an automatic commit puts the position back"
            known.stored, known.stored_moves = at.offset, why.moves
            if known.moves == why.moves:
                known.through = max(known.through, why.confirms)

    @rule(topic_partition=pairs)
    def lose(self, topic_partition: TopicPartition) -> None:
        """It is given to another one, and back; commits of before are refused."""
        error = ClientError("no", reason=Reason.STALE_MEMBER_EPOCH.name)

        def work() -> None:
            self.commits.refuse_all(error)
            self.source.end_iteration()
            self.source.drop_unreturned_records(topic_partition)
            self.progress.drop_partition(topic_partition)
            self.give({topic_partition: max(self.known[topic_partition].stored, 0)})

        self.on_the_way = None
        self.do(work)

    @invariant()
    def done_is_not_beyond_what_was_handed_out(self) -> None:
        for topic_partition in PAIRS:
            done, handed = (
                self.progress.processed_offset(topic_partition),
                self.progress.returned_offset(topic_partition),
            )
            assert done is not None
            assert handed is not None
            if not self.progress._repositioned_partitions:
                assert done <= handed


TestCommittedPositions = CommittedPositions.TestCase
TestCommittedPositions.settings = settings(max_examples=200, stateful_step_count=40)
