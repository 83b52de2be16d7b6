"""Traces continue through a real node, as OpenTelemetry's own SDK records them."""

import asyncio
import subprocess
import sys
from typing import Any
from uuid import uuid4

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from opentelemetry import baggage, context, trace
from opentelemetry.instrumentation.aiokafka import AIOKafkaInstrumentor
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import SimpleSpanProcessor
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
from opentelemetry.trace import SpanKind

from streamlog.client import Client, RecordsLost, RequestFailed, TopicUnknown, Worker, sync

OWN = b"00-" + b"a" * 32 + b"-" + b"b" * 16 + b"-01"


class Traces:
    def __init__(self):
        self.provider, exporter = TracerProvider(shutdown_on_exit=False), InMemorySpanExporter()
        self.provider.add_span_processor(SimpleSpanProcessor(exporter))
        self.span = self.provider.get_tracer("test").start_as_current_span
        self.finished = exporter.get_finished_spans

    def named(self, word):
        return [each for each in self.finished() if each.name.split()[0] == word]

    def paths(self, word):
        """For each span with this first word, return the first words from its root down to it."""
        spans = {each.context.span_id: each for each in self.finished()}

        def path(span):
            above = path(spans[span.parent.span_id]) + " > " if span.parent else ""
            return above + span.name.split()[0]

        return [path(each) for each in self.named(word)]

    def errors(self, word):
        return [each.attributes.get("error.type") for each in self.named(word)]


@pytest.fixture
def bootstrap(kafka_node):
    return kafka_node.bootstrap


@pytest.fixture
def traces():
    return Traces()


@pytest.fixture
def target(bootstrap):
    with sync.Admin(bootstrap) as admin:
        return admin.create_topic(uuid4().hex).name


@pytest.fixture
async def client(bootstrap, traces):
    async with Client(bootstrap, client_id="shop", tracing=traces.provider) as client:
        yield client


@pytest.fixture
def blocking(bootstrap, traces):
    with sync.Client(bootstrap, tracing=traces.provider) as client:
        yield client


async def process(client, traces, topic, count):
    """Process records in a span named "work", and return them with their baggage."""
    found = []
    async with client.consumer(group=topic, topics=[topic]) as consumer:
        for _ in range(count):
            record = await consumer.getone(timeout_ms=120_000)
            with consumer.traced(record), traces.span("work"):
                found.append((record, baggage.get_all()))
    return found


@pytest.mark.quick
async def test_a_consumer_continues_the_producers_trace(client, traces, topic, bootstrap):
    token = context.attach(baggage.set_baggage("tenant", "7"))
    with traces.span("request"):
        await client.producer().send(topic, b"v", headers=(headers := {"a": b"b"}))
    context.detach(token)
    ((record, carried),) = await process(client, traces, topic, 1)
    assert traces.paths("work") == ["request > send > process > work"]
    assert trace.get_current_span() is trace.INVALID_SPAN
    assert [name for name, _ in record.headers] == ["a", "traceparent", "baggage"]
    assert (headers, carried) == ({"a": b"b"}, {"tenant": "7"})
    (sent,), (processed,) = traces.named("send"), traces.named("process")
    assert (sent.kind, processed.kind) == (SpanKind.PRODUCER, SpanKind.CONSUMER)
    assert [each.context.span_id for each in processed.links] == [sent.context.span_id]
    assert processed.attributes["messaging.consumer.group.name"] == topic
    assert sent.attributes == {
        "messaging.system": "streamlog",
        "messaging.client.id": "shop",
        "messaging.operation.name": "send",
        "messaging.operation.type": "send",
        "messaging.destination.name": topic,
        "messaging.destination.partition.id": "0",
        "messaging.streamlog.offset": 0,
        "server.address": "127.0.0.1",
        "server.port": int(bootstrap.rpartition(":")[2]),
    }


async def test_every_way_to_send_passes_the_context(client, traces, topic):
    async def later():
        yield b"k", b"v"

    producer = client.producer()
    with traces.span("a"):
        producer.send_nowait(topic, b"v")
        await producer.send_many(topic, [b"v", [b"k", b"v", None, {"h": None}]])
        await producer.send_many(topic, later())
        await producer.append_batch(topic, 0, [(b"k", b"v", None, {"y": b""})], headers={"x": b""})
        async with client.producer(transactional_id=topic).transaction() as tx:
            await tx.send(topic, b"v")
            await tx.send_many(topic, [b"v"])
        assert await client.try_schedule(topic, b"v", delay=3_600, message_id="m")
    assert not await client.try_schedule(topic, b"v", delay=3_600, message_id="m")
    await client.reschedule(topic, "m", delay=0)
    found = await process(client, traces, topic, 8)
    ways = ["create", *["send"] * 4, "create", "send", "schedule"]
    assert traces.paths("process") == [f"a > {way} > process" for way in ways]
    assert [name for name, _ in found[4][0].headers] == ["x", "y", "traceparent"]
    assert traces.named("send")[0].attributes["messaging.batch.message_count"] == 2


async def test_own_contexts_and_full_headers_are_left_alone(client, traces, topic):
    given: list[Any] = [[("traceparent", OWN)], [("traceparent", b"\xff")], [("h", None)] * 255]
    producer = client.producer()
    token = context.attach(baggage.set_baggage("of", "another trace"))
    for headers in given:
        await producer.send(topic, b"v", headers=iter(headers))
    context.detach(token)
    found = await process(client, traces, topic, 3)
    assert [list(record.headers) for record, _ in found] == given
    parents = [each.parent and each.parent.span_id for each in traces.named("process")]
    assert parents == [0xBBBB_BBBB_BBBB_BBBB, None, None]
    assert traces.named("send")[0].kind is SpanKind.CLIENT


@pytest.mark.parametrize(
    "name", ["Traceparent", "TRACEPARENT", "googclient_traceparent", "Diagnostic-Id"]
)
async def test_the_context_is_found_under_the_names_of_other_clients(client, traces, topic, name):
    legacy = {"Diagnostic-Id": b"|1.2."}
    for headers in ({name: OWN}, legacy):
        await client.producer().send(topic, b"v", headers=headers)
    found = await process(client, traces, topic, 2)
    names = [[key for key, _ in record.headers] for record, _ in found]
    assert names == [[name], ["Diagnostic-Id", "traceparent"]]
    assert traces.named("process")[0].parent.span_id == 0xBBBB_BBBB_BBBB_BBBB


async def test_a_block_stays_in_the_active_trace_and_a_handler_joins_the_producers(
    client, traces, topic
):
    await client.admin().create_queue(topic)
    queue, token = client.queue(topic), context.attach(baggage.set_baggage("tenant", "7"))
    await queue.send(b"v")
    context.detach(token)

    async def handle(_):
        queue.stop()

    with traces.span("request"):
        ((_, carried),) = await process(client, traces, topic, 1)
        await queue.run(handle)
    assert traces.paths("process") == ["request > process", "send > process"]
    assert carried == {"tenant": "7"}
    (link,) = traces.named("process")[0].links
    assert link.context.span_id == traces.named("send")[0].context.span_id


async def test_errors_are_recorded_and_raised_as_without_tracing(client, traces, topic):
    producer = client.producer()
    producer.send_nowait("missing", b"v")
    with pytest.raises(TopicUnknown):
        await producer.send("missing", b"v")
    with pytest.raises(RecordsLost):
        await producer.flush()
    with pytest.raises(TypeError, match="a header is of type int"):
        await producer.send(topic, b"v", headers=[1])
    with pytest.raises(TypeError, match="record 1; those before it"):
        await producer.send_many(topic, [b"v", (1,)])
    with pytest.raises(TypeError, match="record 1; none was taken"):
        await producer.append_batch(topic, 0, [b"v", (1,)])
    assert traces.errors("send") == ["UNKNOWN_TOPIC", *["TypeError"] * 3]
    for reader in (client.consumer(), client.queue("q")):
        with pytest.raises(TypeError, match=r"is \[\]; give one"):
            reader.traced([])


async def test_a_job_keeps_its_trace_through_delay_retry_dead_letter_and_redrive(
    client, traces, topic
):
    admin, queue = client.admin(), client.queue(topic)
    await admin.create_queue(topic, settings={"max.deliveries": 2, "backoff.ms": 0})
    with traces.span("a"):
        await queue.send(b"v", delay=0.01)

    async def fail(message):
        if message.is_last_delivery:
            queue.stop()
        with traces.span("work"):
            raise KeyError

    await queue.run(fail)
    await process(client, traces, f"{topic}.dlq", 1)
    while not (messages := await queue.receive(timeout_ms=100)):
        await admin.redrive_dead_letters(topic)
    with queue.traced(messages[0]), traces.span("work"):
        pass
    assert traces.paths("work") == ["a > schedule > process > work"] * 4
    assert traces.errors("process") == ["KeyError", "KeyError", None, None]
    assert traces.named("process")[1].attributes["messaging.streamlog.delivery_count"] == 2


async def test_a_group_workers_attempts_and_dead_letter(client, traces, topic, target):
    def fail(_):
        raise KeyError

    await client.producer().send(topic, b"v")
    async with client.consumer(group=topic, topics=[topic], auto_commit_ms=None) as consumer:
        worker = Worker(consumer, fail, max_attempts=2, dead_letter_topic=target)
        running = asyncio.create_task(worker.run())
        await process(client, traces, target, 1)
        worker.stop()
        await running
    assert traces.paths("process") == ["send > process"] * 3
    assert traces.errors("process") == ["KeyError", "KeyError", None]


async def test_each_result_of_a_pipeline_continues_its_own_input(client, traces, topic, target):
    producer = client.producer()
    for name in "abcd":
        with traces.span(name):
            await producer.send(topic, name.encode())

    async def function(record):
        yield {b"a": None, b"b": b"v", b"c": (b"k", b"v", None, {"h": b""})}[record.value]

    with pytest.raises(KeyError):
        await client.pipeline(topic, target, function, group=topic).run()
    assert trace.get_current_span() is trace.INVALID_SPAN
    assert traces.errors("process")[-2:] == [None, "KeyError"]
    await process(client, traces, target, 2)
    assert traces.paths("work") == [f"{n} > send > process > create > process > work" for n in "bc"]
    assert len(traces.named("send")) == 4


async def test_a_request_and_its_failed_reply(client, traces, topic):
    async with client.serve(topic, lambda _: 1 / 0):
        with traces.span("a"), pytest.raises(RequestFailed):
            await client.request(topic, b"v", timeout=120)
    assert sorted(traces.paths("send")) == ["a > send", "a > send > process > send"]
    assert traces.errors("process") == ["ZeroDivisionError"]


def test_blocking_sends_keep_their_callers_apart_while_the_buffer_is_full(blocking, traces, topic):
    with blocking.producer(buffer_bytes=32 << 10) as producer:
        for number in range(30):
            with traces.span(str(number)):
                producer.send_nowait(topic, bytes(10_000))
    assert traces.paths("create") == [f"{number} > create" for number in range(30)]


def test_the_blocking_client_passes_the_context_between_threads(blocking, traces, topic, target):
    def handle(_):
        with traces.span("work"):
            running.stop()
        return b"v"

    blocking.admin().create_queue(topic)
    running = blocking.queue(topic)
    with traces.span("a"):
        running.send(b"v")
    running.run(handle)
    member = blocking.consumer(group=topic, topics=[topic], auto_commit_ms=None)
    (running := sync.Worker(member, handle)).run()
    (running := blocking.pipeline(topic, target, handle, group=target)).run()
    assert set(traces.paths("work")) == {"a > send > process > work"}
    consumer = blocking.consumer(group=uuid4().hex, topics=[target])
    with consumer.traced(consumer.getone()), traces.span("last"):
        pass
    assert traces.paths("last") == ["a > send > process > create > process > last"]


async def test_instrumented_kafka_clients_share_the_trace(
    client, traces, kafka_node, topic, target
):
    instrumentor, servers = AIOKafkaInstrumentor(), kafka_node.kafka_bootstrap
    instrumentor.instrument(tracer_provider=traces.provider)
    try:
        async with AIOKafkaProducer(bootstrap_servers=servers) as producer:
            await producer.send_and_wait(topic, b"v")
        async for record in client.read(topic):
            with client.consumer().traced(record):
                await client.producer().send(target, b"v")
        async with AIOKafkaConsumer(
            target, bootstrap_servers=servers, auto_offset_reset="earliest"
        ) as consumer:
            await consumer.getone()
    finally:
        instrumentor.uninstrument()
    assert traces.paths(target) == [f"{topic} > process > send > {target}"]


async def test_one_object_of_a_client_can_opt_out(client, traces, topic):
    await client.admin().create_queue(topic)
    await client.producer(tracing=False).send(topic, b"v")
    await client.queue(topic, tracing=False).send(b"v")
    assert [record.headers async for record in client.read(topic)] == [(), ()]
    assert not traces.finished()


def test_it_is_off_by_default_and_needs_its_extra_only_when_it_is_on(bootstrap, topic):
    program = f"""
import sys
sys.modules["opentelemetry"] = None
from streamlog.client.sync import Client
with Client({bootstrap!r}) as client:
    client.producer().send({topic!r}, b"v")
    for record in client.read({topic!r}):
        with client.consumer().traced(record):
            print(record.headers)
Client({bootstrap!r}, tracing=True)
"""
    command = [sys.executable, "-c", program]
    done = subprocess.run(command, capture_output=True, text=True, timeout=180, check=False)
    assert done.stdout == "()\n"
    assert "It is in the extra `tracing`" in done.stderr
