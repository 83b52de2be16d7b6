"""What functions of the application do wrong stays with the record they were called for."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from streamlog.client import Producer
from streamlog.v1.record_pb2 import RecordSet
from tests.support.fakes.fake_nodes import TOPIC, FakeCluster

PATIENCE_S = 60


def values(cluster: FakeCluster) -> list[bytes]:
    """Of all stored records, in order."""
    return [
        record.value
        for payload in cluster.stored
        for record in RecordSet.FromString(payload).records
    ]


def raises(content: bytes) -> bytes:
    raise RuntimeError("out of memory")


async def raises_later(content: bytes) -> bytes:
    raise RuntimeError("out of memory")


async def is_cancelled(content: bytes) -> bytes:
    raise asyncio.CancelledError


def gives_nothing(content: bytes) -> None:
    return None


@pytest.mark.parametrize("compress", [raises, raises_later, is_cancelled, gives_nothing])
@pytest.mark.parametrize("offloads", [False, True])
async def test_what_a_compressor_fails_on_is_sent_as_it_is(
    compress: Any, offloads: bool, caplog: pytest.LogCaptureFixture
) -> None:
    """It ended the producer, and whatever was on its way."""
    cluster = FakeCluster("one:1")

    class Broken:
        def __init__(self) -> None:
            self.offloads = offloads
            self.compress = compress

    async with (
        asyncio.timeout(PATIENCE_S),
        Producer("one:1", compressor=Broken(), environment=cluster.environment()) as producer,
    ):
        await producer.send(TOPIC, bytes(10_000))
        await producer.send(TOPIC, bytes(20_000))
    assert list(map(len, values(cluster))) == [10_000, 20_000]
    assert "callback_failed" in caplog.messages


async def test_a_callback_that_raises_without_a_cluster_stops_nobody() -> None:
    """Neither the records behind its own, nor `close`."""
    cluster = FakeCluster("one:1")
    cluster.nodes["one:1"].down = True
    told = []

    def tell(place: object, error: Exception | None) -> None:
        told.append(error)
        raise RuntimeError("the application's own")

    async with (
        asyncio.timeout(PATIENCE_S),
        Producer("one:1", delivery_timeout_ms=100, environment=cluster.environment()) as producer,
    ):
        for topic in (TOPIC, "missing", TOPIC):
            producer.send_nowait(topic, b"x", on_delivery=tell)
        await producer.flush()
        cluster.nodes["one:1"].down = False
        await producer.send(TOPIC, b"y")
    assert len(told) == 3
    assert values(cluster) == [b"y"]
