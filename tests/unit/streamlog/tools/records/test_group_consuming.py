"""Printing as a member of a group: what is committed in the end, and when it ends."""

from __future__ import annotations

import asyncio
import io
import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import cast
from unittest.mock import AsyncMock

import pytest

from streamlog.cli.output import print_note
from streamlog.cli.records.printer import StandardOutputSink, format_raw_value
from streamlog.client import ClientError, Consumer, ConsumerRecord, TopicPartition
from streamlog.tools.records import group_consuming
from streamlog.tools.records.group_consuming import GroupConsumeRun

PAIR, OTHER = TopicPartition("t", 0), TopicPartition("t", 1)
SINK = StandardOutputSink(format_raw_value)


@dataclass
class View:
    phase: str = "stable"
    assigned: tuple[TopicPartition, ...] = (PAIR,)


@dataclass
class FakeConsumer:
    """A member that is handed out `batches`, and knows where its partitions end."""

    batches: list[int]
    """Records of each; 0: none came."""
    ends: Mapping[TopicPartition, int] = field(default_factory=lambda: {PAIR: 6, OTHER: 0})
    membership: View = field(default_factory=View)
    refusal: ClientError | None = None
    at: int = 0
    committed: list[int] = field(default_factory=list)
    _transaction_watch: AsyncMock = field(default_factory=AsyncMock)

    async def getmany(
        self, *, max_records: int, timeout_ms: float
    ) -> dict[TopicPartition, list[ConsumerRecord]]:
        await asyncio.sleep(0)
        if not self.batches:
            raise asyncio.CancelledError  # Ctrl-C
        wanted = min(self.batches.pop(0), max_records)
        records = [
            cast("ConsumerRecord", type("R", (), {"value": str(self.at + number).encode()}))
            for number in range(wanted)
        ]
        self.at += wanted
        return {PAIR: records} if records else {}

    async def commit(self) -> None:
        if self.refusal is not None:
            raise self.refusal
        self.committed.append(self.at)

    async def position(self, topic_partition: TopicPartition) -> int:
        if topic_partition != PAIR:
            raise ValueError("not assigned")
        return self.at

    async def end_offsets(self, pairs: Iterable[TopicPartition]) -> dict[TopicPartition, int]:
        return {topic_partition: self.ends[topic_partition] for topic_partition in pairs}


class Full(io.BytesIO):
    """A disk without room."""

    def flush(self) -> None:
        raise OSError("no space left")


def opened(monkeypatch: pytest.MonkeyPatch, *, nobody: bool = False) -> io.BytesIO:
    """Standard output from now on; `nobody` reads it."""
    written = io.BytesIO()
    monkeypatch.setattr(sys, "stdout", type("Out", (), {"buffer": written}))
    monkeypatch.setattr(SINK, "is_closed", lambda: nobody)
    return written


def reading(consumer: FakeConsumer, *, exit_at_end: bool = False) -> GroupConsumeRun:
    return GroupConsumeRun(cast("Consumer", consumer), print_note, exit_at_end=exit_at_end)


async def test_so_many(monkeypatch: pytest.MonkeyPatch) -> None:
    """No record more than asked for is taken, and these are committed."""
    out = opened(monkeypatch)
    consumer = FakeConsumer([2, 0, 5])
    assert await reading(consumer).copy_to(SINK, 4) == 4
    assert out.getvalue() == b"0123"
    assert consumer.committed == [4]


async def test_ctrl_c(monkeypatch: pytest.MonkeyPatch) -> None:
    """What was printed before is committed on the way out."""
    out = opened(monkeypatch)
    consumer = FakeConsumer([3, 0])
    with pytest.raises(asyncio.CancelledError):
        await reading(consumer).copy_to(SINK, None)
    assert out.getvalue() == b"012"
    assert consumer.committed == [3]


async def test_what_can_not_be_written(monkeypatch: pytest.MonkeyPatch) -> None:
    """Is not committed."""
    monkeypatch.setattr(sys, "stdout", type("Out", (), {"buffer": Full()}))
    consumer = FakeConsumer([3])
    with pytest.raises(OSError, match="no space"):
        await reading(consumer).copy_to(SINK, None)
    assert consumer.committed == []


async def test_nobody_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    """A pipe that was closed at its other end ends the membership."""
    opened(monkeypatch, nobody=True)
    with pytest.raises(BrokenPipeError):
        await reading(FakeConsumer([0])).copy_to(SINK, None)


async def test_the_end_is_that_of_the_beginning(monkeypatch: pytest.MonkeyPatch) -> None:
    """Where the partitions ended when this member was given them; others' do not count."""
    opened(monkeypatch)
    consumer = FakeConsumer([3, 0, 3, 3])
    consumer.membership.assigned = ()
    consumer.membership.phase = "joining"
    task = asyncio.create_task(reading(consumer, exit_at_end=True).copy_to(SINK, None))
    await asyncio.sleep(0)
    consumer.membership.phase, consumer.membership.assigned = "stable", (PAIR,)
    assert await task == 6
    assert consumer.committed == [6]


async def test_a_member_that_is_given_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Waits a while, and has nothing to read then; a partition that goes is not waited for."""
    opened(monkeypatch)
    monkeypatch.setattr(group_consuming, "NOTHING_ASSIGNED_S", 0.0)
    consumer = FakeConsumer([0] * 3)
    consumer.membership.assigned = ()
    assert await reading(consumer, exit_at_end=True).copy_to(SINK, None) == 0
    lost = FakeConsumer([6, 0])
    lost.membership.assigned = (PAIR, OTHER)
    with pytest.raises(asyncio.CancelledError):
        await reading(lost, exit_at_end=True).copy_to(SINK, None)


async def test_a_last_commit_that_is_refused(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """Is a note: the records are printed, and somebody else may print them again."""
    opened(monkeypatch)
    consumer = FakeConsumer([2], refusal=ClientError("another owns it"))
    assert await reading(consumer).copy_to(SINK, 2) == 2
    assert "not committed, and will be printed again: another owns it" in capsys.readouterr().err
