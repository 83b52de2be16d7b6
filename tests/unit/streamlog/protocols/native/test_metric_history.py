"""The last hour, as the client gets it from whole nodes in virtual time, and its bounds."""

import asyncio
from types import SimpleNamespace
from typing import Any

import pytest

from consumer_groups.types import GroupName
from jepsen_like.sim.ports.scheduler import silence
from streamlog.client import TopicUnknown
from streamlog.groups.watch import GroupSizeAndLag
from streamlog.protocols.native.admin import metric_history, queue_samples
from streamlog.protocols.native.admin.metric_history import (
    STEP_MS,
    STEPS_MAX,
    TRAFFIC_METRICS,
    MetricHistory,
)
from streamlog.v1 import admin_service_pb2 as pb
from streamlog.v1.queue_service_pb2 import QueueDescription
from tests.support.simulated.client_world import ClientWorld, simulated


@pytest.fixture
def world(request):
    with silence():
        made = ClientWorld(nodes=getattr(request, "param", 3))
        yield made
        made.dispose()


def amount(history, name):
    return round(sum(v * 10 for each in history if each.name == name for _, v in each.points))


@pytest.mark.long
@simulated
async def test_rates_add_up_to_what_was_sent_and_read(world):
    admin = world.admin
    assert all(each.points for each in await admin.metric_history()), "a point from the start"
    await admin.create_topic("rides", partitions=3, config={"retention.ms": -1})
    async with world.root.producer() as producer:
        for number in range(30):
            await producer.send("rides", b"v", partition=number % 3)
            await asyncio.sleep(1)
        rates = await admin.topic_rates()
    assert list(rates) == ["rides"]
    assert rates["rides"].records_in == pytest.approx(1, abs=0.11)
    assert len([record async for record in world.root.read("rides")]) == 30
    await asyncio.sleep(25)
    nodes, rides = await admin.metric_history(), await admin.metric_history("rides")
    assert [(each.node_id, each.name) for each in nodes] == [
        (node, name) for node in (1, 2, 3) for name in TRAFFIC_METRICS
    ]
    assert (amount(nodes, "records_in"), amount(rides, "records_in")) == (32, 30)
    assert amount(rides, "records_out") == 30
    assert 30 < amount(rides, "bytes_in") < amount(rides, "bytes_out")
    (times,) = {tuple(time for time, _ in each.points[-5:]) for each in nodes}
    assert times == tuple(range(times[0] // STEP_MS * STEP_MS, times[-1] + 1, STEP_MS))
    assert {each.points[-1][1] for each in nodes} == {0}
    assert await admin.topic_rates() == {}


@pytest.mark.long
@simulated
async def test_the_lag_of_a_group_comes_from_its_coordinator(world):
    await world.admin.reset_group_offsets("g", {("orders", 0): 0}, create=True)
    await asyncio.sleep(20)
    for _ in range(5):
        await world.store("orders", b"v")
    await asyncio.sleep(30)
    records, seconds = await world.admin.metric_history(group="g")
    assert (records.name, seconds.name) == ("lag_records", "lag_seconds")
    assert records.points[-1][1] - records.points[0][1] == 5
    assert [time for time, _ in records.points] == list(
        range(records.points[0][0], records.points[-1][0] + 1, STEP_MS)
    )
    assert seconds.points[-1][1] > seconds.points[0][1]
    assert await world.admin.metric_history(group="other") == []


@pytest.mark.long
@pytest.mark.parametrize("world", [1], indirect=True)
@simulated
async def test_the_depth_and_the_rates_of_a_queue_come_from_its_coordinator(world):
    await world.admin.create_topic("jobs", partitions=1, config={"retention.ms": -1})
    await world.admin.create_queue("work", topic="jobs")
    await world.root.producer().append_batch("jobs", 0, [b"v"] * 100)
    await asyncio.sleep(25)
    async with world.root.queue("work") as queue:
        for _ in range(25):
            first, second = await queue.receive(2)
            await queue.ack([first])
            await queue.nack([second], delay=600)
            await asyncio.sleep(2)
    await asyncio.sleep(40)
    history = await world.admin.queue_history("work")
    backlog, _, deliveries, acknowledged = ([v for _, v in each.points] for each in history)
    assert [each.name for each in history] == list(queue_samples.QUEUE_METRICS)
    assert (backlog[0], backlog[-1], deliveries[0], deliveries[-1]) == (100, 75, 0, 0)
    assert (max(deliveries), max(acknowledged)) == pytest.approx((1, 0.5), rel=0.1)
    assert await world.admin.queue_history("other") == []


async def test_an_owner_of_many_full_queues_does_not_push_out_the_queue_of_another(monkeypatch):
    monkeypatch.setattr(queue_samples, "QUEUES_KEPT_MAX", 3)
    queues = [
        QueueDescription(
            name=f"{owner}{size}", owner=owner, created_at_ms=1, status={"backlog": size}
        )
        for owner, size in (("a", 6), ("a", 7), ("a", 8), ("a", 9), ("b", 0))
    ]
    sampler = queue_samples.QueueSampler(SimpleNamespace(wall_ms=iter((0, 5)).__next__))
    running: list[Any] = [SimpleNamespace(name=q.name, description=lambda q=q: q) for q in queues]
    sampler.get_running_queues = lambda: running
    assert list(await sampler.sample()) == ["a9", "b0", "a8"]


@pytest.mark.long
@simulated
async def test_a_node_that_hangs_or_refuses_is_left_out(world):
    await world.admin.metric_history()
    world.cluster.pause(world.node(3))
    world.parts(2).native._handlers.stop_accepting()
    async with asyncio.timeout(1.1):
        assert {each.node_id for each in await world.admin.metric_history()} == {1}


@pytest.mark.parametrize("world", [1], indirect=True)
@simulated
async def test_what_can_not_be_meant_is_refused(world):
    with pytest.raises(TopicUnknown):
        await world.admin.metric_history("ordres")
    for arguments in ({"topic": "orders", "group": "g"}, {"group": ""}, {"group": 1}):
        with pytest.raises((TypeError, ValueError), match="group"):
            await world.admin.metric_history(**arguments)


class Alone(MetricHistory):
    """With a clock that the test sets; a topic's name is its id."""

    def __init__(self):
        self.now_ms = 10**12
        names: Any = SimpleNamespace(
            find_topic=lambda name: SimpleNamespace(topic_id=int(name)),
            topic_by_id=lambda topic_id: SimpleNamespace(name=str(topic_id)),
        )
        super().__init__(names, names, SimpleNamespace(wall_ms=lambda: self.now_ms))

    def step(self, records_by_topic):
        for topic_id, records in records_by_topic.items():
            self.current_traffic_counters(topic_id)[0] += records
        self.now_ms += STEP_MS

    async def first(self, **request):
        answer = await self.get_metric_history(pb.GetMetricHistoryRequest(**request))
        return list(answer.series[0].values) if answer.series else []


async def test_an_hour_is_kept():
    history = Alone()
    for number in range(1_000):
        history.step({1: number * 10})
    assert await history.first(topic="1") == list(range(1_000 - STEPS_MAX, 1_000))
    assert len(history._traffic_history) == STEPS_MAX
    history.now_ms += (STEPS_MAX - 1) * STEP_MS
    assert await history.first() == [999] + [0] * (STEPS_MAX - 1)


async def test_a_topic_that_was_not_kept_has_no_point_instead_of_zero(monkeypatch):
    monkeypatch.setattr(metric_history, "TOPICS_KEPT_MAX", 2)
    history = Alone()
    history.step({1: 10})
    history.step({1: 20, 2: 30, 3: 10})
    assert await history.first() == [0, 1, 6]
    assert await history.first(topic="1") == [0, 1, 2]
    assert await history.first(topic="3") == [0, 0]
    assert (
        len(
            (
                await history.get_metric_history(pb.GetMetricHistoryRequest(topic_rates=True))
            ).topic_rates
        )
        == 3
    )


async def test_times_that_come_again_after_the_clock_was_set_back_have_the_new_values():
    history = Alone()
    for records in (10, 20, 30):
        history.step({1: records})
    history.now_ms -= 2 * STEP_MS
    history.step({1: 70})
    history.step({})
    assert await history.first() == [0, 1, 7, 0]


async def test_a_lag_that_nobody_looks_at_any_more_ends():
    history = Alone()
    history.record_group_lags([GroupSizeAndLag(GroupName("g"), 1, 7, 0)], STEP_MS)
    history.now_ms += 100 * STEP_MS
    assert await history.first(group="g") == [7] * 4
