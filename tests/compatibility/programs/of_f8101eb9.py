"""A script of commit f8101eb9: transactions, tables, schemas, workers, exchanges and backups.

Run with the address of a new cluster and an empty folder, and with `streamlog` in the path.
It is what users wrote: never change it.
"""

import asyncio
import json
import subprocess
import sys
import time
from dataclasses import dataclass
from datetime import timedelta
from decimal import Decimal
from pathlib import Path

import streamlog.client
from streamlog.client import (
    CallPolicy,
    FinalError,
    ProducerFenced,
    SchemaDefinition,
    SchemaRejected,
    SchemaUnknown,
    TransactionAborted,
)
from streamlog.client.sync import Client

NODE, FOLDER = sys.argv[1], Path(sys.argv[2])
PATIENT = CallPolicy(60_000, 60_000, 60_000)


@dataclass
class Purchase:
    item: str
    price: Decimal


def refused(error, call, *arguments, **options):
    try:
        call(*arguments, **options)
    except error:
        return
    raise AssertionError(f"{call} did not raise {error}")


def until(condition):
    end = time.monotonic() + 120
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.05)


def values(client, topic):
    return [each.value for each in client.read(topic)]


def transactions(client):
    admin = client.admin()
    assert admin.create_topic("payments", partitions=1).dense_offsets
    admin.create_topic("receipts", partitions=1)
    producer = client.producer(transactional_id="checkout", transaction_timeout_ms=60_000)
    with producer.transaction() as tx:
        tx.send("payments", b"-5", key=b"ada")
        tx.send_many("payments", [(b"bob", b"+5")])
    assert tx.outcome == "committed"

    def give_up():
        with producer.transaction() as tx:
            tx.send("payments", b"never")
            (listed,) = admin.list_transactions()
            assert listed.transactional_id == "checkout"
            raise KeyError

    def overtaken():
        with producer.transaction() as tx:
            tx.send("payments", b"too late")
            with client.producer(transactional_id="checkout").transaction() as newer:
                newer.send("payments", b"+1")

    refused(KeyError, give_up)
    refused((ProducerFenced, TransactionAborted), overtaken)
    assert values(client, "payments") == [b"-5", b"+5", b"+1"]


async def pipeline():
    async with streamlog.client.Client(NODE, policy=PATIENT, tracing=False) as client:
        booking = client.pipeline(
            "payments", "receipts", lambda record: b"booked " + record.value, group="booking"
        )
        running = asyncio.create_task(booking.run())
        async with client.consumer(group="printer", topics=["receipts"]) as printer:
            receipts = [(await printer.getone()).value for _ in range(3)]
        assert receipts == [b"booked -5", b"booked +5", b"booked +1"]
        booking.stop()
        await running


def tables(client):
    admin, producer = client.admin(), client.producer()
    admin.create_topic("accounts", partitions=1, config={"cleanup.policy": "compact"})
    for key, value in ((b"ada", b"1"), (b"bob", b"2"), (b"ada", b"3"), (b"bob", None)):
        producer.send("accounts", value, key=key)
    with client.table("accounts", key_deserializer=bytes.decode, value_deserializer=int) as table:
        assert (table.copy(), table["ada"], table.get("bob", 0)) == ({"ada": 3}, 3, 0)
        changes = table.watch("ada")
        producer.send("accounts", b"4", key=b"ada")
        table.catch_up(timeout_ms=60_000)
        change = next(changes)
        assert (change.key, change.previous, change.value, change.deleted) == ("ada", 3, 4, False)

    receipt = admin.erase_keys("accounts", ["ada"], reference="TICKET-12")
    report = admin.check_erasure("accounts", receipt)
    assert (report.topic, report.key_count, report.reference) == ("accounts", 1, "TICKET-12")


def schemas(client):
    admin = client.admin()
    admin.create_topic("purchases", partitions=1)
    serializer = client.serializer("purchases-value", Purchase)
    tea = Purchase("tea", Decimal("4.50"))
    client.producer(value_serializer=serializer).send("purchases", tea)
    (record,) = client.read("purchases", value_deserializer=client.deserializer(Purchase))
    assert (record.value, serializer.version) == (tea, 1)

    text, number = SchemaDefinition('"string"'), SchemaDefinition('"long"', "AVRO")
    first = admin.register_schema("notes-value", text)
    assert admin.find_schema("notes-value", text).schema_id == first.schema_id
    assert admin.get_schema(first.schema_id).text == '"string"'
    assert admin.check_compatibility("notes-value", number)
    refused(SchemaRejected, admin.register_schema, "notes-value", number)
    assert admin.alter_subject_config("notes-value", compatibility="NONE").compatibility == "NONE"
    assert admin.register_schema("notes-value", number).version == 2
    assert admin.delete_subject("notes-value") == [1, 2]
    refused(SchemaUnknown, admin.get_subject_version, "notes-value")
    assert [each.subject for each in admin.list_subjects()] == ["purchases-value"]


def workers(client):
    admin = client.admin()
    admin.create_queue("jobs", partitions=1, settings={"backoff.ms": timedelta(0)})
    queue = client.queue("jobs")
    later = queue.send(b"later", delay=timedelta(hours=1))
    assert client.cancel_scheduled("jobs", later)
    assert client.try_schedule("jobs", b"tomorrow", message_id="daily", delay=86_400)
    queue.send(b"bad")
    job_id = queue.send(b"good", headers={"trace": b"17"})
    assert [each.value for each in admin.peek_queue("jobs", limit=5)] == [b"bad", b"good"]

    def work(message):
        if message.value == b"bad":
            raise FinalError("it cannot be done")
        assert (message.id, message.is_last_delivery) == (job_id, False)
        queue.stop()

    queue.run(work, concurrency=1, time_limit=60, final=json.JSONDecodeError)
    until(lambda: [each.value for each in admin.list_dead_letters("jobs")] == [b"bad"])
    assert admin.describe_queue("jobs").totals.acknowledged == 1
    admin.seek_queue("jobs", 0)
    until(lambda: admin.describe_queue("jobs").backlog == 2)


def exchanges(client):
    admin = client.admin()
    admin.create_topic("orders", partitions=1)
    assert admin.create_virtual_host("shop")
    assert admin.declare_exchange("events", "topic", vhost="shop")
    assert admin.declare_messaging_queue("paid", vhost="shop", arguments={"x-max-length": 100})
    assert not admin.declare_messaging_queue("paid", vhost="shop", arguments={"x-max-length": 100})
    admin.declare_binding("events", "paid", vhost="shop", key="order.paid")
    admin.declare_binding(
        "orders", "events", vhost="shop", source_kind="topic", destination_kind="exchange"
    )
    for key in (b"order.placed", b"order.paid"):
        client.producer().send("orders", b"{}", key=key)
    until(lambda: [each.ready for each in admin.list_messaging_queues(vhost="shop")] == [1])
    assert "events" in [each.name for each in admin.list_exchanges(vhost="shop")]
    assert {"paid", "events"} <= {each.destination for each in admin.list_bindings(vhost="shop")}
    assert admin.purge_messaging_queue("paid", vhost="shop") == 1
    admin.delete_virtual_host("shop")
    assert [each.name for each in admin.list_virtual_hosts()] == ["/"]

    assert admin.bind_mqtt("sensors/#", to_topic="orders")
    (binding,) = admin.list_mqtt_bindings()
    assert (binding.topic_filter, binding.to_topic) == ("sensors/#", "orders")
    admin.unbind_mqtt("sensors/#", to_topic="orders")
    assert not admin.list_mqtt_sessions()


def command(*words):
    done = subprocess.run(["streamlog", *words], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def commands(client):
    location, file = str(FOLDER / "backups"), FOLDER / "cluster.toml"
    made = json.loads(command("backup", "create", location, "-b", NODE, "--keep=30d", "-o", "json"))
    assert (made["backup"], made["kind"]) == (1, "regular")
    command("backup", "verify", location)
    command("backup", "restore", location, "-b", NODE, "--topic", "payments", "--as", "old")
    assert values(client, "old") == values(client, "payments")
    file.write_text(command("dump", "-b", NODE))
    command("apply", "-b", NODE, "--file", str(file), "--dry-run")


with Client(NODE, client_id="script", policy=PATIENT) as shop:
    transactions(shop)
    asyncio.run(pipeline())
    tables(shop)
    schemas(shop)
    workers(shop)
    exchanges(shop)
    commands(shop)
