"""What the application has in hand, and what it is done with."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import cast

import pytest

from streamlog.client import TopicPartition
from streamlog.client.consume.record_source import RecordSource
from streamlog.client.groups import progress as module
from streamlog.client.groups.progress import ConsumerProgress

A, B = TopicPartition("t", 0), TopicPartition("t", 1)


@dataclass
class Source:
    """Positions as a test says; of a RecordSource, what Progress asks."""

    positions: dict[TopicPartition, int] = field(default_factory=dict)
    iterated: dict[TopicPartition, int] = field(default_factory=dict)
    left_to_iterate: int = 0

    def position_of(self, topic_partition: TopicPartition) -> int | None:
        return self.positions.get(topic_partition)

    def last_iterated_offset(self, topic_partition: TopicPartition) -> int | None:
        return self.iterated.get(topic_partition)


@pytest.fixture
def source() -> Source:
    return Source({A: 0, B: 0})


@pytest.fixture
def progress(source: Source) -> ConsumerProgress:
    """Both partitions are read from 0, where A was committed."""
    made = ConsumerProgress(cast("RecordSource", source), lambda: True)
    made.start_partition(A, 0, 0)
    made.start_partition(B, 0, None)
    return made


async def test_records_are_done_when_the_next_are_asked_for(
    source: Source, progress: ConsumerProgress
) -> None:
    """Until then what was handed out is in hand; a position that the policy chose is to be
    committed at once."""
    assert progress.uncommitted_offsets([A, B], handed=False) == {B: 0}
    progress.on_read_requested()
    source.positions[A] = 10
    progress.on_records_returned(A)
    assert progress.has_records_in_process(A)
    assert (progress.processed_offset(A), progress.returned_offset(A)) == (0, 10)
    assert progress.uncommitted_offsets([A, B], handed=True) == {A: 10, B: 0}
    assert not progress.records_finished.is_set()
    progress.on_read_requested()
    assert progress.records_finished.is_set()
    assert not progress.has_records_in_process(A)
    assert progress.uncommitted_offsets([A, B], handed=False) == {A: 10, B: 0}


async def test_of_an_iteration_the_record_taken_last_is_in_hand(
    source: Source, progress: ConsumerProgress
) -> None:
    """What came before it is done, without being asked for, also when the iteration was ended by
    something else."""
    progress.on_read_requested()
    source.positions[A] = 20
    progress.on_records_returned(A)
    source.iterated[A] = 14
    assert progress.processed_offset(A) == 14
    progress.on_iteration_ended(A, 15)
    source.iterated.clear()
    source.positions[A] = 16
    assert (progress.processed_offset(A), progress.returned_offset(A)) == (15, 16)


async def test_a_commit_that_nobody_waits_for_is_sent_once(
    source: Source, progress: ConsumerProgress
) -> None:
    """Until it is refused, or there is something newer."""
    assert progress.unsent_offsets([A, B]) == {B: 0}
    first = progress.on_commit_sent(B, 0, by_application=False)
    assert progress.unsent_offsets([A, B]) == {}
    progress.on_commit_ended(B, first, stored=False)
    assert progress.unsent_offsets([A, B]) == {B: 0}
    progress.on_commit_ended(B, progress.on_commit_sent(B, 0, by_application=False), stored=True)
    assert progress.unsent_offsets([A, B]) == {}
    assert progress.uncommitted_offsets([A, B], handed=True) == {}


async def test_what_is_lost_is_forgotten_but_for_having_been_taken(
    source: Source, progress: ConsumerProgress
) -> None:
    """Its records in hand are known as lost until the next are asked for; what anybody knows of its
    position counts for nothing until something is taken, or sought, anew."""
    progress.on_read_requested()
    source.positions[A] = 10
    progress.on_records_returned(A)
    progress.drop_partition(A)
    progress.drop_partition(B)
    assert (progress.processed_offset(A), progress.returned_offset(A)) == (None, None)
    assert progress.partitions_lost_while_processing == [A]
    assert progress.was_read_before_loss(A)
    assert not progress.was_read_before_loss(B)
    progress.on_read_requested()
    assert progress.partitions_lost_while_processing == []
    progress.start_partition(A, 5, 5)
    assert progress.was_read_before_loss(A)
    progress.on_seek(A)
    assert not progress.was_read_before_loss(A)
    assert progress.returned_offset(A) == 10  # As the source has it, from where it was put.


async def test_the_end_counts_what_is_in_hand_unless_another_task_works_on_it(
    source: Source, progress: ConsumerProgress
) -> None:
    """A task that asked and has ended is none that works."""

    async def take() -> None:
        progress.on_read_requested()
        source.positions[A] += 10
        progress.on_records_returned(A)

    async def take_and_work() -> None:
        await take()
        await asyncio.sleep(3_600)

    await asyncio.create_task(take())
    progress.mark_processed_on_close()
    assert progress.processed_offset(A) == 10
    working = asyncio.create_task(take_and_work())
    await asyncio.sleep(0)
    progress.mark_processed_on_close()
    assert progress.processed_offset(A) == 10
    working.cancel()
    await asyncio.wait([working])


async def test_the_count_of_progress_stands_still_only_with_the_application(
    source: Source, progress: ConsumerProgress
) -> None:
    """It grows with each request, with each record of an iteration, and while somebody waits."""
    progress.on_read_requested()
    first = progress.handled_count()
    assert progress.handled_count() == first
    progress.on_read_requested()
    assert progress.handled_count() == first + 1
    source.left_to_iterate = 5
    assert progress.handled_count() == first + 2
    assert progress.handled_count() == first + 2
    progress.add_waiting_readers(1)
    assert progress.handled_count() == first + 3
    assert progress.handled_count() == first + 4
    progress.add_waiting_readers(-1)
    assert progress.handled_count() == first + 4


async def test_what_is_remembered_of_lost_partitions_is_bounded(
    source: Source, progress: ConsumerProgress, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The oldest goes first."""
    monkeypatch.setattr(module, "READ_BEFORE_LOSS_MAX", 2)
    pairs = [TopicPartition("t", number) for number in range(3)]
    for topic_partition in pairs:
        progress.on_records_returned(topic_partition)
        progress.drop_partition(topic_partition)
    assert [progress.was_read_before_loss(topic_partition) for topic_partition in pairs] == [
        False,
        True,
        True,
    ]


async def test_a_commit_of_unknown_outcome_is_not_put_back(
    source: Source, progress: ConsumerProgress
) -> None:
    """It may have been stored: what was done before it is not sent after it, and what is done next
    is."""
    for position in (5, 10):
        progress.on_read_requested()
        source.positions[A] = position
        progress.on_records_returned(A)
    assert progress.unsent_offsets([A]) == {A: 5}
    sent = progress.on_commit_sent(A, 10, by_application=True)
    progress.on_commit_ended(A, sent, stored=False, maybe=True)
    assert progress.unsent_offsets([A]) == {}
    assert progress.has_records_in_process(A)
    progress.on_read_requested()
    assert progress.unsent_offsets([A]) == {A: 10}


async def test_a_refused_commit_leaves_things_as_they_were(
    source: Source, progress: ConsumerProgress
) -> None:
    """What was in hand is in hand, and what was done is committed by itself."""
    for position in (5, 10):
        progress.on_read_requested()
        source.positions[A] = position
        progress.on_records_returned(A)
    sent = progress.on_commit_sent(A, 10, by_application=True)
    assert progress.unsent_offsets([A]) == {}
    progress.on_commit_ended(A, sent, stored=False)
    assert (progress.processed_offset(A), progress.has_records_in_process(A)) == (5, True)
    assert progress.unsent_offsets([A]) == {A: 5}
