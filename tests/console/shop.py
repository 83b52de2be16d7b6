"""A small shop's cluster with a story: billing is stuck on a bad order, and some emails have failed."""

from __future__ import annotations

import asyncio
import json
import math
import random
import time

from streamlog.client import (
    Acl,
    Admin,
    Client,
    Operation,
    Quota,
    ResourceType,
    RoleMember,
    SchemaDefinition,
    SchemaReference,
)
from streamlog.schemas import join_header, parse

TOPICS = {"orders": 6, "payments": 3, "page-views": 12, "inventory": 3, "emails": 1}
GROUPS = {"analytics": "page-views", "fraud-check": "payments", "shipping": "orders"}
ORDERS = 3_000
FIRST_ORDER = 10_000
BAD_ORDER = FIRST_ORDER + 1_800
CUSTOMERS = ("ada", "grace", "linus", "barbara", "edsger", "margaret", "ken", "radia")
CITIES = ("Lisbon", "Osaka", "Nairobi", "Lyon", "Quito", "Tartu", "Pune")
FAILED_EMAILS = {
    "ada@example.com": "SMTP 451: mailbox is temporarily unavailable",
    "ken@example.org": "TimeoutError: no answer from the mail server within 30 s",
    "radia@example.net": "TemplateError: 'tracking_url' is undefined",
}


def order(number: int) -> bytes:
    choose = random.Random(number)
    total = "12,50 €" if number == BAD_ORDER else round(choose.uniform(5, 240), 2)
    return json.dumps(
        {
            "id": number,
            "customer": choose.choice(CUSTOMERS),
            "total": total,
            "items": [f"sku-{choose.randrange(100, 999)}"],
            "ship_to": choose.choice(CITIES),
            "gift": choose.random() < 0.2,
        },
        ensure_ascii=False,
    ).encode()


def send_order(producer, number: int, timestamp_ms: int | None = None):
    headers = {"source": b"web" if number % 3 else b"app", "trace-id": b"%08x" % (number * 104_729)}
    key = b"order-%d" % number
    return producer.send(
        "orders", order(number), key=key, headers=headers, timestamp_ms=timestamp_ms
    )


async def open_shop(bootstrap: str) -> None:
    """Topics with half an hour of orders, groups, a queue with dead letters, users."""
    async with Client(bootstrap) as client:
        await _take_orders(client)
        await _fail_emails(client)
        await _ship_orders(client)
        await _add_users(client.admin())
        await client.admin().declare_messaging_queue("send-email")
        await client.admin().declare_binding("amq.topic", "send-email", key="order.*")


async def _take_orders(client: Client) -> None:
    admin, producer = client.admin(), client.producer()
    for name, partitions in TOPICS.items():
        await admin.create_topic(name, partitions=partitions)
    began_ms = int(time.time() * 1_000) - ORDERS * 600
    stored = await asyncio.gather(
        *(send_order(producer, FIRST_ORDER + n, began_ms + n * 600) for n in range(ORDERS))
    )
    for group, topic in {**GROUPS, "billing": "orders"}.items():
        ends = await admin.list_offsets([(topic, n) for n in range(TOPICS[topic])], "latest")
        offsets = {
            (topic, topic_partition.partition): end.offset for topic_partition, end in ends.items()
        }
        if group == "billing":
            bad = stored[BAD_ORDER - FIRST_ORDER]
            offsets[topic, bad.partition] = bad.offset
        await admin.reset_group_offsets(group, offsets, create=True)


async def _fail_emails(client: Client) -> None:
    admin, producer = client.admin(), client.producer()
    await admin.create_queue("send-email", topic="emails", settings={"max.deliveries": 3})
    await admin.create_queue("restock", topic="inventory")
    async with client.queue("send-email") as queue:
        for number, (address, error) in enumerate(FAILED_EMAILS.items()):
            email = {"to": address, "template": "order-shipped", "order": FIRST_ORDER + number}
            await producer.send("emails", json.dumps(email).encode(), key=address.encode())
            for _ in range(3):
                await (await queue.receive())[0].nack(delay=0, error=error)
    while len(await admin.list_dead_letters("send-email")) < len(FAILED_EMAILS):
        await asyncio.sleep(0.05)


async def _ship_orders(client: Client) -> None:
    """Write shipments in two versions of an Avro schema, and one that is cut off."""
    admin, producer = client.admin(), client.producer()
    await admin.create_topic("shipments", partitions=1)
    city = {"name": "city", "type": "string"}
    address = json.dumps({"type": "record", "name": "shop.Address", "fields": [city]})
    await admin.register_schema("address", SchemaDefinition(address))
    references = (SchemaReference("shop.Address", "address"),)
    for number in range(2):
        fields: list[object] = [
            {"name": "order", "type": ["int", "long"][number]},
            {"name": "to", "type": "shop.Address"},
            {"name": "sent", "type": {"type": "long", "logicalType": "timestamp-millis"}},
        ]
        fields += [{"name": "carrier", "type": "string", "default": "post"}] * number
        text = json.dumps({"type": "record", "name": "shop.Shipment", "fields": fields})
        added = await admin.register_schema(
            "shipments-value", SchemaDefinition(text, references=references)
        )
        schema = parse("AVRO", text, {"shop.Address": parse("AVRO", address)})
        shipment = {"order": FIRST_ORDER + number, "to": {"city": CITIES[number]}, "sent": 1 << 40}
        value = join_header(added.schema_id, schema.encode(shipment))
        await producer.send("shipments", value, key=b"parcel-%d" % number)
    await producer.send("shipments", value[:-2], key=b"damaged")


async def _add_users(admin: Admin) -> None:
    await admin.create_user("ada", "correct horse", roles=["support"])
    await admin.create_user("billing-service", None)
    await admin.create_api_key("billing-service", description="production")
    await admin.alter_access(
        put=[
            RoleMember("analysts", "ada"),
            Acl("Role:support", Operation.READ, ResourceType.TOPIC, "orders"),
            Acl("Role:analysts", Operation.READ, ResourceType.TOPIC, "page-", prefixed=True),
            Acl("Role:analysts", Operation.READ, ResourceType.TOPIC, "payments", deny=True),
            Acl("User:billing-service", Operation.READ, ResourceType.GROUP, "billing"),
            Quota("billing-service", fetch_bytes_per_second=10 << 20),
        ]
    )


async def run_shop(bootstrap: str) -> None:
    """Customers come and go, and all groups but billing keep up; until it is cancelled."""

    async def consume(group: str, topic: str) -> None:
        async with client.consumer(group=group, topics=[topic], auto_commit_ms=500) as consumer:
            async for _ in consumer.batches():
                pass

    async def bill() -> None:
        async with client.consumer(group="billing", topics=["orders"]) as consumer:
            async for record in consumer:
                if isinstance(json.loads(record.value)["total"], str):
                    await asyncio.Event().wait()

    async def send_emails() -> None:
        async with client.queue("send-email") as queue:
            while True:
                messages = await queue.receive(13)
                await asyncio.sleep(0.5)
                await queue.ack(messages)

    async def sell() -> None:
        producer, number = client.producer(), FIRST_ORDER + ORDERS
        while True:
            busy = 1.4 + 0.5 * math.sin(time.time() / 31) + 0.25 * math.sin(time.time() / 9)
            for _ in range(int(400 * busy)):
                producer.send_nowait("page-views", b'{"path": "/p/%d"}' % random.randrange(9_999))
            for _ in range(int(8 * busy)):
                number += 1
                producer.send_nowait("payments", b'{"order": %d, "state": "paid"}' % number)
                producer.send_nowait("emails", b'{"order": %d}' % number)
                await send_order(producer, number)
            await asyncio.sleep(0.5)

    async with Client(bootstrap) as client, asyncio.TaskGroup() as tasks:
        for work in (sell(), bill(), send_emails(), *(consume(*each) for each in GROUPS.items())):
            tasks.create_task(work)
