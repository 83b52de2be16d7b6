"""Records whose timestamps were hardly meant are told of: retention deletes them at once."""

from __future__ import annotations

import pytest

from streamlog.client import Producer
from tests.support.fakes.fake_nodes import TOPIC, FakeCluster

DAY_MS = 86_400_000


async def test_seconds_in_place_of_milliseconds_are_told_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """They were acknowledged, and gone."""
    cluster = FakeCluster("one:1")
    async with Producer("one:1", environment=cluster.environment()) as producer:
        await producer.send(TOPIC, b"x")
        assert caplog.messages == []
        for stamp in (1_767_225_600, 0):
            await producer.send(TOPIC, b"x", timestamp_ms=stamp)
    assert caplog.messages == ["timestamps_look_like_seconds"]


async def test_history_that_a_topic_does_not_keep_is_told_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    """As when a topic is copied with its timestamps."""
    cluster = FakeCluster("one:1")
    cluster.retention_ms = 7 * DAY_MS
    async with Producer("one:1", environment=cluster.environment()) as producer:
        now_ms = cluster.environment().clock.wall_ms()
        await producer.send(TOPIC, b"x", timestamp_ms=now_ms - 6 * DAY_MS)
        assert caplog.messages == []
        for _ in range(2):
            await producer.send(TOPIC, b"x", timestamp_ms=now_ms - 8 * DAY_MS)
    assert caplog.messages == ["records_expired_already"]
