"""Plain gRPC calls at two Pub/Sub gateways of one real node. Google's clients run in tests/pubsub."""

import asyncio
import gc
import os
import time
from contextlib import AsyncExitStack, suppress
from uuid import uuid4
from weakref import WeakKeyDictionary

import grpc
import pytest
from google.rpc.error_details_pb2 import ErrorInfo
from google.rpc.status_pb2 import Status

from streamlog.cli.gateway.pubsub import serving_pubsub
from streamlog.cli.http_endpoint import HttpEndpoint
from streamlog.client import Admin, Client, Security
from streamlog.client.operate import propagation
from streamlog.gateways.pubsub import caller, leases, topics
from streamlog.gateways.pubsub.api import pb
from streamlog.gateways.pubsub.names import PubSubNames
from streamlog.model.shares import SharedLimit
from tests.support.patience import PATIENCE_S


class Gateway:
    """Makes calls about one topic and one subscription, which have the same id."""

    def __init__(self, channel, name):
        self.channel, self.name = channel, name
        self.topic = f"projects/local/topics/{name}"
        self.subscription = f"projects/local/subscriptions/{name}"

    async def call(self, method, **fields):
        service = "Publisher" if "Topic" in method or method == "Publish" else "Subscriber"
        resource = pb.Topic if service == "Publisher" else pb.Subscription
        request = getattr(pb, f"{method}Request", resource)(**fields)
        call = self.channel.unary_unary(f"/google.pubsub.v1.{service}/{method}")
        answer = await call(request.SerializeToString(), timeout=PATIENCE_S)
        return getattr(pb, f"{method}Response", resource).FromString(answer)

    async def on(self, method, **fields):
        return await self.call(method, subscription=self.subscription, **fields)

    async def subscribe(self, **fields):
        usual = {"name": self.subscription, "topic": self.topic, "ack_deadline_seconds": 600}
        return await self.call("CreateSubscription", **usual | fields)

    async def update(self, *paths, **fields):
        given = {"name": self.subscription, **fields}
        return await self.call(
            "UpdateSubscription", subscription=given, update_mask={"paths": paths}
        )

    async def publish(self, *values, **fields):
        messages = [{"data": each, **fields} for each in values]
        return (await self.call("Publish", topic=self.topic, messages=messages)).message_ids

    async def now(self):
        return (await self.on("Pull", max_messages=100, return_immediately=True)).received_messages

    async def take(self, count=1):
        found = []
        async with asyncio.timeout(PATIENCE_S):
            while len(found) < count:
                found += (await self.on("Pull", max_messages=count - len(found))).received_messages
        return found

    async def ack(self, messages):
        await self.on("Acknowledge", ack_ids=[each.ack_id for each in messages])

    async def nack(self, messages):
        await self.on("ModifyAckDeadline", ack_ids=[each.ack_id for each in messages])

    async def stream(self, **fields):
        stream = self.channel.stream_stream(
            "/google.pubsub.v1.Subscriber/StreamingPull",
            lambda given: pb.StreamingPullRequest(**given).SerializeToString(),
            pb.StreamingPullResponse.FromString,
        )(timeout=PATIENCE_S)
        await stream.write(
            {"subscription": self.subscription, "stream_ack_deadline_seconds": 600, **fields}
        )
        return stream


@pytest.fixture
async def gateways(bootstrap):
    name, found = f"t{uuid4().hex}", []
    async with AsyncExitStack() as held:
        for _ in range(2):
            serving = serving_pubsub(HttpEndpoint("127.0.0.1", 0), bootstrap, Security())
            address = await held.enter_async_context(serving)
            channel = grpc.aio.insecure_channel(address, [("grpc.max_receive_message_length", -1)])
            found.append(Gateway(await held.enter_async_context(channel), name))
        await found[0].call("CreateTopic", name=found[0].topic)
        yield found


@pytest.fixture
def one(gateways):
    return gateways[0]


@pytest.fixture
def two(gateways):
    return gateways[1]


def data(messages):
    return [each.message.data for each in messages]


async def refused(code, words, call):
    with pytest.raises(grpc.aio.AioRpcError, match=words) as raised:
        await call
    assert raised.value.code().name == code
    return raised.value


@pytest.mark.quick
async def test_a_subscription_gets_the_later_messages_that_pass_its_filter(one, two):
    attributes = {"priority": "high", "record_id": "1", "expires_at_ms": "1", "empty": ""}
    await one.publish(b"early", attributes=attributes)
    await one.subscribe(filter='attributes.priority = "high"')
    await one.publish(b"other")
    ids = await one.publish(b"a", b"b", attributes=attributes, ordering_key="é")
    found = await two.take(2)
    assert data(found) == [b"a", b"b"]
    assert [each.message.message_id for each in found] == ids == sorted(set(ids))
    assert (found[0].message.attributes, found[0].message.ordering_key) == (attributes, "é")
    assert found[0].delivery_attempt == 0
    await one.ack(found[:1])
    await one.nack(found)
    assert data(await two.take()) == [b"b"]


@pytest.mark.quick
@pytest.mark.parametrize("limit", ["max_outstanding_messages", "max_outstanding_bytes"])
async def test_a_full_stream_continues_after_an_ack_at_any_gateway(one, two, limit):
    await one.subscribe()
    stream = await one.stream(**{limit: 1})
    for gateway in (one, two, one):
        await one.publish(b"streamed")
        found = (await stream.read()).received_messages
        await one.publish(b"no room")
        assert data(await two.now()) == [b"no room"]
        await gateway.ack(found)
    await stream.done_writing()
    assert await stream.code() == grpc.StatusCode.OK


@pytest.mark.parametrize("is_full", [False, True])
async def test_a_stream_answers_pings_and_ends_with_its_subscription(one, two, is_full):
    await one.subscribe(enable_message_ordering=True)
    stream = await one.stream(protocol_version=1, max_outstanding_messages=1)
    if is_full:
        await one.publish(b"a")
        await stream.read()
    await stream.write({})
    assert (await stream.read()).subscription_properties.message_ordering_enabled
    await two.on("DeleteSubscription")
    await refused("NOT_FOUND", one.name, stream.read())


async def test_a_key_waits_for_its_earlier_message(one):
    await one.subscribe(enable_message_ordering=True)
    await one.publish(b"1", b"2", ordering_key="k")
    first = await one.take()
    assert not await one.now()
    await one.nack(first)
    assert data(await one.take(2)) == [b"1", b"2"]


async def test_only_the_latest_delivery_is_acknowledged_exactly_once(one, two):
    await one.subscribe(enable_exactly_once_delivery=True)
    await one.publish(b"a")
    await one.nack(stale := await one.take())
    stream = await two.stream()
    (fresh,) = (await stream.read()).received_messages
    await stream.write({"ack_ids": [stale[0].ack_id, fresh.ack_id]})
    results = (await stream.read()).acknowledge_confirmation
    assert (results.ack_ids, results.invalid_ack_ids) == ([fresh.ack_id], [stale[0].ack_id])
    await refused("INVALID_ARGUMENT", "expired", one.ack(stale))
    ids = [f"{number:032}" for number in range(2_500)]
    await refused("INVALID_ARGUMENT", "2500 of", one.on("Acknowledge", ack_ids=ids))
    ids = ids[: leases.REPORTED_FAILED_ACK_IDS_MAX]
    error = await refused("INVALID_ARGUMENT", "expired", one.on("Acknowledge", ack_ids=ids))
    status = Status.FromString(error.trailing_metadata()["grpc-status-details-bin"])
    assert sorted(ErrorInfo.FromString(status.details[0].value).metadata) == ids


async def test_a_message_that_keeps_failing_becomes_a_dead_letter(one):
    dead = Gateway(one.channel, f"{one.name}-dead")
    policy = {"dead_letter_topic": dead.topic}
    await refused("NOT_FOUND", dead.name, one.subscribe(dead_letter_policy=policy))
    await dead.call("CreateTopic", name=dead.topic)
    await dead.subscribe()
    await one.subscribe(dead_letter_policy=policy)
    await one.publish(b"a")
    for attempt in range(1, 6):
        await one.nack(found := await one.take())
        assert found[0].delivery_attempt == attempt
    attributes = (await dead.take())[0].message.attributes
    assert len(attributes) == 4
    assert attributes["CloudPubSubDeadLetterSourceDeliveryCount"] == "5"
    assert attributes["CloudPubSubDeadLetterSourceSubscription"] == one.name


async def test_an_update_changes_only_the_fields_of_its_mask(one, two):
    await one.subscribe(labels={"a": "b"}, retain_acked_messages=True, expiration_policy={})
    policy = {"minimum_backoff": {"seconds": 500}}
    found = await one.update("retry_policy.minimum_backoff", "labels", retry_policy=policy)
    assert found == await two.on("GetSubscription")
    assert (found.labels, found.retain_acked_messages, found.ack_deadline_seconds) == (
        {},
        True,
        600,
    )
    assert found.HasField("expiration_policy")
    await one.publish(b"a")
    await one.nack(await one.take())
    assert not await one.now()
    assert not (await one.update("retry_policy")).HasField("retry_policy")


async def test_a_seek_repeats_or_skips_messages(one):
    await one.subscribe()
    await one.publish(b"a")
    await one.ack(found := await one.take())
    for moment in (found[0].message.publish_time, {}, {"seconds": -62_135_596_800}):
        await one.on("Seek", time=moment)
        found = await one.take()
        assert data(found) == [b"a"]
    await one.nack(found)
    await one.on("Seek", time={"seconds": 253_402_300_799})
    assert not await one.now()


async def test_a_recreated_topic_does_not_inherit_subscriptions(one, two):
    await one.subscribe()
    await one.publish(b"old")
    await two.call("DeleteTopic", topic=one.topic)
    await refused("NOT_FOUND", one.topic, two.publish(b"a"))
    await two.call("CreateTopic", name=one.topic)
    await one.publish(b"new")
    assert not await one.now()
    assert (await one.on("GetSubscription")).topic == "_deleted-topic_"
    assert not (await one.call("ListTopicSubscriptions", topic=one.topic)).subscriptions


async def test_native_records_arrive_unless_they_are_beyond_the_retention(one, bootstrap):
    native = Gateway(one.channel, f"{one.name}-native")
    async with Client(bootstrap) as client:
        await client.admin().create_topic(native.name)
        await native.subscribe(message_retention_duration={"seconds": 3_600})
        producer = client.producer()
        await producer.send(native.name, b"old", timestamp_ms=int(time.time() - 4_000) * 1_000)
        await producer.send(native.name, None, key=b"\xff", headers={"a": b"\xfe", "b": None})
    message = (await native.take())[0].message
    assert (message.ordering_key, message.attributes) == (r"\xff", {"a": r"\xfe", "b": ""})


async def test_a_message_beyond_the_topics_limit_fails_its_whole_request(one, two, bootstrap):
    await one.subscribe()
    await one.publish(large := os.urandom(9_999_000))
    assert data(await one.take()) == [large]
    for gateway, limit in ((one, 100_000), (two, 1_024)):
        async with Client(bootstrap) as client:
            await client.admin().alter_topic(one.name, config={"max.batch.bytes": limit})
        for values in ([b"a", large[:limit]], [large[:limit]]):
            await refused("INVALID_ARGUMENT", "max.batch.bytes", gateway.publish(*values))
        assert not await one.now()


async def test_a_cancelled_stream_frees_its_place(one, two, monkeypatch):
    monkeypatch.setattr(caller, "PULLS_MAX", 1)
    await one.subscribe()
    stream = await two.stream()
    await stream.initial_metadata()
    await refused("RESOURCE_EXHAUSTED", "1 pulls", two.now())
    stream.cancel()
    async with asyncio.timeout(PATIENCE_S):
        while True:
            with suppress(grpc.aio.AioRpcError):
                await two.now()
                return


async def test_a_change_of_a_topic_shows_at_once_on_three_nodes(cluster, monkeypatch):
    monkeypatch.setattr(propagation, "PROPAGATION_TIMEOUT_MS", PATIENCE_S * 1_000)
    async with (
        serving_pubsub(HttpEndpoint("127.0.0.1", 0), cluster.bootstrap, Security()) as address,
        grpc.aio.insecure_channel(address) as channel,
    ):
        one, field = Gateway(channel, "orders"), "message_retention_duration"
        for days in range(7, 13):
            created = await one.call("CreateTopic", name=one.topic)
            assert await one.call("GetTopic", topic=one.topic) == created
            topic = {"name": one.topic, field: {"seconds": days * 86_400}}
            updated = await one.call("UpdateTopic", topic=topic, update_mask={"paths": [field]})
            assert await one.call("GetTopic", topic=one.topic) == updated
            await one.call("DeleteTopic", topic=one.topic)
            await refused("NOT_FOUND", one.name, one.call("GetTopic", topic=one.topic))


async def test_a_topic_keeps_messages_as_long_as_its_subscriptions_ask(one):
    month = {"message_retention_duration": {"seconds": 30 * 86_400}}
    expected = pb.Topic(name=one.topic, **month)
    await one.subscribe(**month)
    assert await one.call("GetTopic", topic=one.topic) == expected
    reset = {"topic": {"name": one.topic}, "update_mask": {"paths": [*month]}}
    assert await one.call("UpdateTopic", **reset) == expected
    await one.on("DeleteSubscription")
    assert (await one.call("UpdateTopic", **reset)).message_retention_duration.seconds == 604_800


def days(count):
    return {"message_retention_duration": {"seconds": count * 86_400}}


@pytest.mark.parametrize("slow_method", ["CreateSubscription", "UpdateTopic"])
@pytest.mark.parametrize("held", ["set_retention", "create_queue"])
async def test_concurrent_changes_keep_the_longest_retention(
    one, two, monkeypatch, slow_method, held
):
    """One call is held before a step, while the other one runs from start to end."""
    owner = topics if held == "set_retention" else Admin
    step, reached, resume = getattr(owner, held), asyncio.Event(), asyncio.Event()

    async def hold_once(*arguments, **options):
        if not reached.is_set():
            reached.set()
            await resume.wait()
        return await step(*arguments, **options)

    def shorter():
        if slow_method == "CreateSubscription":
            return two.subscribe(name=f"{two.subscription}-short", **days(10))
        topic = {"name": two.topic, **days(10)}
        return two.call("UpdateTopic", topic=topic, update_mask={"paths": [*days(10)]})

    monkeypatch.setattr(owner, held, hold_once)
    calls = [shorter(), one.subscribe(**days(20))]
    first, second = calls if held == "set_retention" else reversed(calls)
    slow = asyncio.create_task(first)
    await reached.wait()
    await second
    resume.set()
    await slow
    assert await one.call("GetTopic", topic=one.topic) == pb.Topic(name=one.topic, **days(20))


async def test_a_slow_subscription_does_not_lower_a_retention_that_was_just_raised(
    one, two, monkeypatch
):
    set_retention = topics.set_retention

    async def overtaken(*arguments, **options):
        monkeypatch.setattr(topics, "set_retention", set_retention)
        topic = {"name": two.topic, **days(20)}
        await two.call("UpdateTopic", topic=topic, update_mask={"paths": [*days(20)]})
        await set_retention(*arguments, **options)

    monkeypatch.setattr(topics, "set_retention", overtaken)
    await one.subscribe(**days(10))
    assert await one.call("GetTopic", topic=one.topic) == pb.Topic(name=one.topic, **days(20))


async def test_a_subscription_reports_no_longer_retention_than_its_topic_has(one, bootstrap):
    created = await one.subscribe(**days(1))
    assert created.message_retention_duration.seconds == 86_400
    assert created.topic_message_retention_duration.seconds == 7 * 86_400
    async with Client(bootstrap) as client:
        await client.admin().alter_topic(one.name, config={"retention.ms": 3_600_000})
    plain = await one.subscribe(name=f"{one.subscription}-plain")
    for found in (plain, await one.on("GetSubscription")):
        assert found.message_retention_duration.seconds == 3_600
        assert found.topic_message_retention_duration.seconds == 3_600


@pytest.mark.parametrize(
    ("exactly_once", "given", "seconds"), [(False, 0, 10), (True, 0, 60), (True, 20, 20)]
)
async def test_exactly_once_has_a_longer_default_deadline(one, exactly_once, given, seconds):
    found = await one.subscribe(
        enable_exactly_once_delivery=exactly_once, ack_deadline_seconds=given
    )
    assert found.ack_deadline_seconds == seconds


async def test_a_trace_context_gets_the_name_that_its_reader_knows(one, bootstrap):
    await one.subscribe()
    await one.publish(b"a", attributes={"googclient_traceparent": "00-1"})
    await one.take()
    async with Client(bootstrap) as client:
        (record,) = [each async for each in client.read(one.name)]
        assert dict(record.headers)["traceparent"] == b"00-1"
        own = {"Traceparent": b"00-2", "tracestate": b"a=b"}
        await client.producer().send(one.name, b"b", headers=own)
    attributes = (await one.take())[0].message.attributes
    assert attributes["googclient_traceparent"] == "00-2"
    assert attributes["googclient_tracestate"] == "a=b"


async def test_the_state_of_a_login_does_not_keep_its_client_alive(one, bootstrap):
    """The service keeps each Caller under a weak reference to its client."""
    callers = WeakKeyDictionary()

    async def use():
        async with Client(bootstrap) as client:
            callers[client] = caller.PubSubCaller(client, PubSubNames("local"), "", SharedLimit(1))
            await callers[client].producer.send(one.name, b"a")
            await callers[client].admin.list_topics()

    await use()
    gc.collect()
    assert not callers


async def test_lists_have_pages_and_keep_projects_apart(one):
    project = f"projects/example.com:{one.name}"
    paths = [f"{project}/topics/{each}" for each in ("a+b", "a_2Bb", one.name)]
    for path in paths:
        await one.call("CreateTopic", name=path)
        await one.subscribe(name=path.replace("/topics/", "/subscriptions/"))
    first = await one.call("ListTopics", project=project, page_size=2)
    last = await one.call("ListTopics", project=project, page_token=first.next_page_token)
    assert [each.name for each in (*first.topics, *last.topics)] == paths
    assert not last.next_page_token
    assert len((await one.call("ListSubscriptions", project=project)).subscriptions) == 3
    assert len((await one.call("ListTopicSubscriptions", topic=one.topic)).subscriptions) == 3


async def test_mistakes_are_named_and_change_nothing(one):
    await refused("NOT_FOUND", one.subscription, one.now())
    await refused("NOT_FOUND", "b/topics/c .*--project", one.subscribe(topic="projects/b/topics/c"))
    await refused("UNIMPLEMENTED", "push", one.subscribe(push_config={"push_endpoint": "x"}))
    await refused("UNIMPLEMENTED", "bigquery", one.subscribe(bigquery_config={"table": "x"}))
    await refused("UNIMPLEMENTED", "snapshots", one.on("CreateSnapshot"))
    await one.subscribe()
    await one.on("ModifyPushConfig", push_config={})
    await refused("ALREADY_EXISTS", one.name, one.subscribe())
    await refused("ALREADY_EXISTS", one.name, one.call("CreateTopic", name=one.topic))
    for words, call in [
        ("projects/PROJECT", one.call("CreateTopic", name="orders")),
        ("too long", one.subscribe(name=one.subscription + "x" * 200)),
        ("601", one.subscribe(ack_deadline_seconds=601)),
        ("ttl", one.subscribe(expiration_policy={"ttl": {"seconds": 1 << 60}})),
        ("empty", one.publish(b"fine", b"")),
        ("1,025", one.publish(b"a", attributes={"a": "x" * 1_025})),
        ("10,000,000", one.publish(bytes(10_000_000))),
        ("'nonsense'", one.on("Acknowledge", ack_ids=["nonsense"])),
        ("max_messages", one.on("Pull")),
        ("'filter'", one.update("filter")),
        ("'labels.a'", one.update("labels.a")),
        ("needs a time", one.on("Seek")),
        ("deadline", (await one.stream(stream_ack_deadline_seconds=0)).read()),
    ]:
        await refused("INVALID_ARGUMENT", words, call)
    assert not await one.now()
