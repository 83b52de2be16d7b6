"""A subscription to a whole topic takes up what is added to it, whenever that is."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any, cast

from replication.types import Position
from streamlog.cluster.view import ClusterView
from streamlog.model.settings.node import NodeConfig
from streamlog.protocols.native.records.subscribe import _Subscription
from streamlog.v1.record_service_pb2 import SubscribeRequest
from tests.unit.streamlog.groups.test_catalogs import blank, with_topic


class Reading:
    """What a subscription has its consumer read."""

    def __init__(self, *numbers: int) -> None:
        self.assignment = [("t", number) for number in numbers]
        self.starts: list[str] = []

    def assign(self, pairs: list[tuple[str, int]], *, start: str) -> None:
        self.assignment = pairs
        self.starts.append(start)


async def test_partitions_that_came_while_it_began() -> None:
    """It looked the topic up when there was one partition; another one was there before it followed
    the metadata."""
    view = ClusterView(NodeConfig())

    def grow(offset: int, *group_ids: int) -> None:
        state = with_topic(blank(), 1, "t", *group_ids)
        by_name = {topic.name: topic for topic in state.topics.values()}
        view.update(replace(state, topics_by_name=by_name), Position(offset))

    grow(1, 1, 2)
    reading = Reading(0)
    subscription = _Subscription(SubscribeRequest(topic="t"), cast("Any", reading), view)
    following = asyncio.create_task(subscription.follow_new_partitions())
    for count in (2, 3):
        for _ in range(3):
            await asyncio.sleep(0)
        assert reading.assignment == [("t", number) for number in range(count)]
        grow(count, 1, 2, 3)
    assert reading.starts == ["earliest"] * 2
    following.cancel()
