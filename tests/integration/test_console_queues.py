"""The console creates, pauses, purges and peeks at queues, and says the truth about stuck groups."""

from __future__ import annotations

import asyncio
import html
import re
import time
import uuid

import pytest

from streamlog.client import TopicUnknown
from streamlog.client.sync import Client
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.console_process import Visitor, console, text_of
from tests.support.processes.node_processes import until


@pytest.fixture(scope="module")
def bootstrap(tmp_path_factory):
    """The address of a node that raises alarms and measures queues quickly."""
    cluster = LocalCluster(tmp_path_factory.mktemp("quick"), nodes=1)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("STREAMLOG_GROUPS_ALARM_NO_PROGRESS_MS", "2000")
            patch.setenv("STREAMLOG_GROUPS_SURVEY_MS", "500")
            patch.setenv("STREAMLOG_MESSAGING_PREPARED_QUEUES", "0")
            asyncio.run(cluster.start())
        yield cluster.bootstrap
    finally:
        cluster.kill_all()


@pytest.fixture(scope="module")
def client(bootstrap):
    with Client(bootstrap) as client:
        yield client


@pytest.fixture(scope="module")
def visitor(bootstrap):
    with console(bootstrap) as address, Visitor(address) as visitor:
        yield visitor


@pytest.fixture
def name():
    return f"n-{uuid.uuid4().hex[:8]}"


def test_a_queue_is_created_with_its_topic_and_a_refusal_leaves_nothing(visitor, client, name):
    admin = client.admin()
    for wrong in ({"lease.ms": "soon"}, {"topic": "mistyped"}, {"name": f"{name} b"}):
        refused = visitor.submit("/queues", **{"action": "create", "name": name, **wrong})
        assert refused.status_code in (400, 404)
        assert next(iter(wrong.values())) in re.findall('role="alert">(.*)', refused.text)[0]
    for topic in (name, f"{name}.dlq", "mistyped"):
        with pytest.raises(TopicUnknown):
            admin.describe_topic(topic)
    form = {"action": "create", "name": name, "lease.ms": "2m", "order": "key"}
    assert f"Queue {name} was created" in text_of(visitor.submit("/queues", **form))
    assert "exists already" in text_of(visitor.submit("/queues", **form))
    settings = {"dead.letter.topic": f"{name}.dlq", "lease.ms": "120000", "order": "key"}
    assert admin.describe_queue(name).settings == settings
    client.producer().send(name, b"old")
    visitor.submit("/queues", action="create", name=f"{name}-2", topic=name, start="end")
    assert [admin.describe_queue(each).backlog for each in (name, f"{name}-2")] == [1, 0]


def test_a_topics_page_lists_the_queues_that_read_it(visitor, client, name):
    client.admin().create_queue(f"{name}.workers", topic=name, create_topic=True)
    until(lambda: f"{name}.workers" in visitor.read("/topic/groups", topic=name), "it is listed")


def test_a_service_bus_dead_letter_queue_warns_against_its_deletion(visitor, name):
    visitor.submit(
        "/messaging", action="create", vhost="/", name=(queue := f"{name}/$deadletterqueue")
    )
    assert "purge it instead" in visitor.read("/messaging/queue", vhost="/", queue=queue)


def test_a_queue_is_paused_peeked_at_resumed_and_purged(visitor, client, name):
    admin, page = client.admin(), f"/queue?queue={name}"
    visitor.submit("/queues", action="create", name=name)
    for value in (b"first", b"second", b"third"):
        client.producer().send(name, value, key=b"k")
    assert "Resume" in text_of(visitor.submit(page, action="pause"))
    with client.queue(name) as queue:
        assert queue.receive(1, timeout_ms=0) == []
        peeked = visitor.read("/queue/messages", queue=name)
        assert re.findall(r"ready k (\w+)", peeked) == ["first", "second", "third"]
        assert "Backlog 3" in peeked
        visitor.submit(page, action="resume")
        (message,) = queue.receive(1, timeout_ms=60_000)
        assert (message.value, message.deliveries) == (b"first", 1)
        assert "leased 1 attempt k first" in visitor.read("/queue/messages", queue=name)
        message.ack()
    assert visitor.submit(page, action="purge", confirm="yes").status_code == 400
    assert admin.describe_queue(name).backlog == 2
    until(lambda: "Depth Backlog 2" in visitor.read("/queue", queue=name), "the chart has it")
    assert "was purged" in text_of(visitor.submit(page, action="purge", confirm=name))
    assert "The queue has no messages" in visitor.read("/queue/messages", queue=name)


def badge_of(visitor, group):
    return re.findall(r'class="badge (\w*)">(\w+)', visitor.open("/groups", q=group).text)[0]


def test_the_page_of_a_stuck_group_shows_and_skips_the_record_that_is_held(visitor, client, name):
    admin, producer = client.admin(), client.producer()
    admin.create_topic(name, partitions=2)
    with client.consumer(group=name, topics=[name], session_timeout_ms=6_000) as consumer:
        poison = producer.send(name, b"POISON", partition=0)
        assert consumer.getone(timeout_ms=60_000).value == b"POISON"
        producer.send(name, b"HEALTHY", partition=1, timestamp_ms=int(time.time() - 600) * 1_000)

        def offers_to_skip():
            text = visitor.read("/group", group=name)
            assert "HEALTHY" not in text
            return "Skip this record" in text

        until(offers_to_skip, "the member has reported its record")
        page = visitor.open("/group", group=name)
        assert "POISON" in page.text
        assert "badge good" not in page.text
        until(lambda: badge_of(visitor, name) == ("critical", "stuck"), "the list says so")
        (skip,) = re.findall(r'href="([^"]*)">Skip this', page.text)
        (offsets,) = re.findall(
            'name="offsets" value="(.*?)"', visitor.get(html.unescape(skip)).text
        )
        assert offsets.split() == [f"{name}/0/{poison.offset + 1}"]


def test_without_a_report_the_page_names_no_record_and_offers_no_skip(visitor, client, name):
    client.admin().create_topic(name, partitions=1)
    client.producer().append_batch(name, 0, [b"HANDLED", b"WAITING"])
    with client.consumer(group=name, topics=[name], session_timeout_ms=6_000) as consumer:
        consumer.getone(timeout_ms=60_000)
        consumer.commit()
        until(lambda: "not known which" in visitor.read("/group", group=name), "it is stuck")
        assert not re.search("WAITING|Skip this", visitor.read("/group", group=name))


def test_an_sqs_dead_letter_queue_is_shown_as_it_is_and_is_not_redriven(visitor, client, name):
    admin, source, dead = client.admin(), f"sqs.{name}", f"sqs.{name}-dead"
    for each, settings in ((dead, {}), (source, {"dead.letter.topic": dead})):
        admin.create_topic(each, partitions=1)
        admin.create_queue(each, topic=each, settings=settings)
    for _ in range(3):
        client.producer().send(source, b"spoiled")
        client.queue(source).reject(client.queue(source).receive(1, timeout_ms=60_000))
    until(lambda: admin.describe_queue(dead).backlog == 3, "all are dead")
    with client.queue(dead) as queue:
        queue.ack(queue.receive(1, timeout_ms=60_000))
    page = visitor.read("/queue", queue=source)
    assert f"{dead}, which holds 2 messages" in page
    assert ("StartMessageMoveTask" in page, "Redrive " in page) == (True, False)
    rows = re.findall("<tr>.*?</tr>", visitor.open("/queues", q=source).text, re.DOTALL)
    (row,) = (each for each in rows if f">{source}<" in each)
    assert re.sub("<[^>]*>", " ", row).split()[-1] == "2"
    refused = visitor.submit(f"/queue?queue={source}", action="redrive", count="3")
    assert (refused.status_code, "processed twice" in refused.text) == (400, True)
    assert admin.describe_queue(source).totals.redriven == 0


def test_a_queue_without_a_topic_has_no_links_to_it(visitor, client, name):
    client.admin().declare_messaging_queue(name)
    page = visitor.read("/messaging/queue", vhost="/", queue=name)
    assert "created with the first message" in page
    assert "Peek at messages" not in page
