"""The console's schema pages and decoded records, over HTTP."""

from __future__ import annotations

import asyncio
import json
import threading

import pytest

from streamlog.client import Client as AsyncClient
from streamlog.client import ConsumerRecord, SchemaDefinition
from streamlog.client.schemas.cache import SchemaCache
from streamlog.client.sync import Client
from streamlog.model.internal_topics import SCHEMAS_TOPIC
from streamlog.schemas import join_header, parse
from streamlog.tools.console.decoding import DECODED_BYTES_MAX, RecordDecoder
from tests.support.processes.console_process import Visitor, console, text_of
from tests.support.processes.node_processes import NodeProcess, free_addresses, until

OLD_RELEASE = """
from streamlog.cli import entry
from streamlog.model import cluster_version
cluster_version.NEWEST_VERSION = cluster_version.VERSION_WITH_SCHEMA_REGISTRY - 1
entry.main()
"""
FORMATS = {
    "AVRO": '{"type": "record", "name": "R", "fields": [{"name": "city", "type": "string"}]}',
    "PROTOBUF": 'syntax = "proto3"; message R { string city = 1; }',
    "JSON": '{"type": "object"}',
}


@pytest.fixture(scope="module")
def visitor(bootstrap):
    with console(bootstrap) as address, Visitor(address) as visitor:
        yield visitor


@pytest.fixture(scope="module")
def client(bootstrap):
    with Client(bootstrap) as client:
        yield client


def encoded(client, subject, value, schema_type="AVRO", text=""):
    text = text or FORMATS[schema_type]
    added = client.admin().register_schema(subject, SchemaDefinition(text, schema_type))
    return join_header(added.schema_id, parse(schema_type, text).encode(value))


@pytest.mark.parametrize("is_old", [False, True])
def test_looking_at_a_cluster_without_schemas_creates_nothing(tmp_path, is_old):
    node = NodeProcess(tmp_path, 1, free_addresses(1))
    if is_old:
        node.entry = str(tmp_path / "old.py")
        (tmp_path / "old.py").write_text(OLD_RELEASE)
    node.start()
    try:
        node.until_healthy()
        with Client(node.address) as client, console(node.address) as at, Visitor(at) as visitor:
            client.admin().create_topic("t", partitions=1)
            client.producer().send("t", join_header(1, b"x"))
            told = "need cluster version 10" if is_old else "There are no subjects yet"
            assert told in visitor.read("/schemas")
            for path in ("/topic", "/record"):
                assert "00 00 00 00 01 78" in visitor.read(path, topic="t")
            assert visitor.open("/topic/schemas", topic="t").status_code == 200
            for path in ("/schema", "/subject", "/subject/changes"):
                page = visitor.open(path, id=1, subject="s")
                assert page.status_code == (400 if is_old else 404), path
            assert SCHEMAS_TOPIC not in [topic.name for topic in client.admin().list_topics()]
    finally:
        node.stop()


@pytest.mark.parametrize("schema_type", FORMATS)
def test_every_view_of_records_shows_the_fields(visitor, client, schema_type):
    topic = f"views-{schema_type}"
    client.admin().create_topic(topic, partitions=1)
    client.admin().create_queue(topic, topic=topic)
    tail = visitor.open("/topic/tail", topic=topic).text
    cursor = tail.partition('data-cursor="')[2].partition('"')[0]
    key = encoded(client, f"{topic}-key", 77, text='"int"')
    for city in ("Köln", "Oslo"):
        value = encoded(client, f"{topic}-value", {"city": city}, schema_type)
        client.producer().send(topic, value, key=key)
    shown = '77 {"city": "Köln"}'
    assert shown in visitor.read("/topic/tail", topic=topic, cursor=cursor)
    found = visitor.read("/topic", topic=topic, key="77", value='"city": "Köln"')
    assert (shown in found, "Oslo" in found) == (True, False)
    assert '"city" : "Köln"' in visitor.read("/record", topic=topic)
    until(lambda: shown in visitor.read("/queue/messages", queue=topic), "the queue has read it")
    with client.queue(topic) as queue:
        queue.receive()[0].reject("no")
    until(lambda: '{"city": "Köln"}' in visitor.read("/queue", queue=topic), "it is a dead letter")
    subject = visitor.open("/schema", id=int.from_bytes(key[1:5]), topic=topic)
    assert subject.url.params["subject"] == f"{topic}-key"


def test_what_cannot_be_decoded_is_shown_as_stored_with_the_reason(visitor, client, topic):
    good = encoded(client, "reasons", {"city": "Oslo"})
    reasons = {
        good[:-1]: "The field 'city' is cut off",
        join_header(9_999, b"x"): "no schema with the id 9999",
        encoded(client, "reasons", {"city": "x" * DECODED_BYTES_MAX}): "of up to 256",
    }
    for value, reason in reasons.items():
        at = client.producer().send(topic, value, partition=0)
        page = visitor.read("/record", topic=topic, offset=at.offset)
        assert (reason in page, value[:8].hex(" ") in page, "Fields" in page) == (True, True, False)


def test_subjects_are_paged_and_filtered_and_deleted_versions_are_marked(visitor, client):
    admin = client.admin()
    for number in range(52):
        admin.register_schema(f"many-{number:02}", SchemaDefinition('"int"'))
    admin.alter_subject_config("many-51", compatibility="NONE")
    added = admin.register_schema("many-51", SchemaDefinition(FORMATS["PROTOBUF"], "PROTOBUF"))
    admin.delete_subject("many-51", version=1)
    last = visitor.read("/schemas", q="MANY-", page=2)
    assert f"many-51 Protobuf 2 {added.schema_id} NONE READWRITE 52 subjects" in last
    assert "many-49" not in last
    assert "Version 1 soft-deleted" in visitor.read("/subject", subject="many-51")
    assert "from Avro to Protobuf" in visitor.read("/subject/changes", subject="many-51")
    for fields in ({"subject": "many-52"}, {"subject": "many-51", "version": 3}):
        assert visitor.open("/subject", **fields).status_code == 404


def test_a_huge_schema_gives_a_bounded_page(visitor, client):
    for kind in ("int", "long"):
        fields = [{"name": f"f{n}", "type": kind} for n in range(4_000)]
        text = json.dumps({"type": "record", "name": "R", "fields": fields})
        client.admin().register_schema("huge", SchemaDefinition(text))
    for path in ("/subject", "/subject/changes"):
        page = text_of(visitor.open(path, subject="huge"))
        assert ("the first 3,000" in page, "f3999" in page) == (True, False)


async def test_decoding_leaves_the_event_loop_and_stops_when_it_is_cancelled(bootstrap):
    async with AsyncClient(bootstrap) as client:
        decoder = RecordDecoder(SchemaCache(client.admin()))
        record = ConsumerRecord("t", 0, 0, 0, None, join_header(1, b""), ())
        threads, begun, released = [], threading.Event(), threading.Event()

        def work(_):
            threads.append(threading.current_thread())
            begun.set()
            released.wait(10)

        task = asyncio.create_task(decoder.each([record] * 100, work))
        await asyncio.to_thread(begun.wait)
        await asyncio.sleep(0.05)  # The turn is over when the first record is done.
        task.cancel()
        await asyncio.wait([task])
        released.set()
        await asyncio.sleep(0.05)
    assert len(threads) == 1
    assert threads[0] is not threading.current_thread()
