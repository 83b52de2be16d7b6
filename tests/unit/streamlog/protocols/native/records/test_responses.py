"""What subscribers are sent of one batch, by how much they take, and what all of them cost."""

from __future__ import annotations

import asyncio
import threading
from typing import Final

import pytest

from replication.ports import ComputeWorker
from streamlog.client.consume.consumer import StoredBatch
from streamlog.model.batch import BatchDraft
from streamlog.model.errors import StreamlogError
from streamlog.model.record_set import (
    batch_draft_from_values,
    decode_payload,
    new_compressor,
    new_decompressor,
)
from streamlog.protocols.native.records import responses
from streamlog.protocols.native.records.responses import (
    MESSAGE_RECORDS_BYTES_MAX,
    SubscribeResponseSender,
)
from streamlog.serving.budget import ByteBudget
from streamlog.v1.batch_pb2 import BatchSet, RecordBatch
from streamlog.v1.record_service_pb2 import SubscribeResponse
from tests.support.fakes.calls import CALL
from tests.support.sparse_batches import sparse_draft

MIB: Final = 1 << 20
BASE: Final = 1_000


class Stream:
    """Of a subscriber that may take its time."""

    call = CALL

    def __init__(self) -> None:
        self.reads = asyncio.Event()
        self.reads.set()
        self.sent: list[SubscribeResponse] = []

    async def receive(self) -> bytes | None:
        return None

    async def send(self, message: bytes) -> None:
        await self.reads.wait()
        self.sent.append(SubscribeResponse.FromString(message))


def batch(*sizes: int) -> RecordBatch:
    """Stored at BASE, with values of these sizes."""
    draft: BatchDraft = batch_draft_from_values(
        [bytes(size) for size in sizes],
        topic_id=1,
        partition=3,
        timestamp_ms=7,
        compressor=new_compressor(),
    )
    return BatchSet.FromString(draft.frame(BASE, 1)).batches[0]


def to(
    stream: Stream, message_bytes_max: int = 4 * MIB, budget: int = 128 * MIB
) -> SubscribeResponseSender:
    """A subscriber."""
    return SubscribeResponseSender(
        stream, new_decompressor(), ComputeWorker(), ByteBudget(budget), message_bytes_max
    )


def offsets(sent: list[SubscribeResponse]) -> list[int]:
    """Of all records, and each response says where to go on."""
    for response in sent:
        last = response.base_offset + response.records[-1].offset_delta
        assert response.next_offset == last + 1
        assert (response.partition, response.base_timestamp_ms) == (3, 7)
    return [response.base_offset + r.offset_delta for response in sent for r in response.records]


async def test_many_records_that_are_more_than_a_message() -> None:
    """They come in several, none larger than what the subscriber takes."""
    stream = Stream()
    stored = StoredBatch("t", 3, BASE, batch(*[10_000] * 2_000))
    await to(stream).send(stored)
    assert offsets(stream.sent) == list(range(BASE, BASE + 2_000))
    assert max(response.ByteSize() for response in stream.sent) <= MESSAGE_RECORDS_BYTES_MAX + 64
    little = Stream()
    await to(little, message_bytes_max=15_000).send(stored)
    assert offsets(little.sent) == list(range(BASE, BASE + 2_000))
    assert max(response.ByteSize() for response in little.sent) <= 15_000


async def test_from_within_a_batch() -> None:
    """Small or large: nothing before the offset asked for."""
    for sizes in ([10] * 100, [MIB] * 10):
        stream = Stream()
        await to(stream).send(StoredBatch("t", 3, BASE + 4, batch(*sizes)))
        assert offsets(stream.sent) == list(range(BASE + 4, BASE + len(sizes)))


async def test_a_sparse_batch_is_decoded_off_the_event_loop(monkeypatch) -> None:
    threads = []

    def noted(*arguments):
        threads.append(threading.current_thread())
        return decode_payload(*arguments)

    class Threads(ComputeWorker):
        async def run(self, work):
            return await asyncio.to_thread(work)

    monkeypatch.setattr(responses, "decode_payload", noted)
    stream, frame = Stream(), sparse_draft([2, 70_000, 90_000], 100_000).frame(BASE, 1)
    stored = StoredBatch("t", 0, BASE + 3, BatchSet.FromString(frame).batches[0])
    await SubscribeResponseSender(stream, new_decompressor(), Threads(), ByteBudget(MIB), MIB).send(
        stored
    )
    assert [record.offset_delta for record in stream.sent[0].records] == [70_000, 90_000]
    assert len(threads) == 1
    assert threading.current_thread() not in threads


async def test_a_record_that_the_subscriber_does_not_take() -> None:
    """All before it come, it is named, and the subscriber can go on behind it."""
    stream, stored = Stream(), batch(10, 5 * MIB, 10)
    with pytest.raises(StreamlogError, match=f"t/3: the record at offset {BASE + 1} ") as caught:
        await to(stream).send(StoredBatch("t", 3, BASE, stored))
    assert offsets(stream.sent) == [BASE]
    told = caught.value.metadata
    assert (told["topic"], told["partition"], told["offset"]) == ("t", "3", str(BASE + 1))
    assert caught.value.reason.name == "MESSAGE_TOO_LARGE"
    await to(stream).send(StoredBatch("t", 3, BASE + 2, stored))
    assert offsets(stream.sent) == [BASE, BASE + 2]
    willing = Stream()
    needed = int(told["message_bytes"])
    await to(willing, message_bytes_max=needed).send(StoredBatch("t", 3, BASE, stored))
    assert offsets(willing.sent) == [BASE, BASE + 1, BASE + 2]


async def test_large_records_on_their_way_are_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    """Others wait until there is room, but not for ever; small records do not."""
    monkeypatch.setattr(responses, "BUDGET_WAIT_S_MAX", 0.1)
    budget = ByteBudget(10 * MIB)
    large, small = (StoredBatch("t", 3, BASE, batch(size)) for size in (4 * MIB, 10))
    slow, others = [Stream(), Stream()], [Stream(), Stream()]
    for stream in slow:
        stream.reads.clear()

    def subscriber(stream: Stream) -> SubscribeResponseSender:
        return SubscribeResponseSender(
            stream, new_decompressor(), ComputeWorker(), budget, 64 * MIB
        )

    sending = [asyncio.create_task(subscriber(stream).send(large)) for stream in slow]
    while budget.used < 8 * MIB:
        await asyncio.sleep(0)
    await subscriber(others[0]).send(small)
    assert offsets(others[0].sent) == [BASE]
    with pytest.raises(StreamlogError, match=r"subscribe\.buffer\.bytes") as caught:
        await subscriber(others[1]).send(large)
    assert caught.value.reason.name == "OVERLOADED"
    monkeypatch.setattr(responses, "BUDGET_WAIT_S_MAX", 60)
    waiting = asyncio.create_task(subscriber(others[1]).send(large))
    slow[0].reads.set()
    await waiting
    assert offsets(others[1].sent) == [BASE]
    slow[1].reads.set()
    await asyncio.gather(*sending)
    assert budget.used == 0
