"""A script of commit 1133edc: `Client`, logins and permissions, queues and scheduled messages.

Run with the address of a node that requires logins, and the password of "admin" in ADMIN_PASSWORD.
It is what users wrote: never change it.
"""

import asyncio
import os
import sys
import time
from datetime import UTC, datetime, timedelta

import streamlog.client
from streamlog.client import (
    Acl,
    AuthenticationFailed,
    Binding,
    CallPolicy,
    DeadLetterFilter,
    HeaderCondition,
    Operation,
    PermissionDenied,
    QueueExists,
    QueueUnknown,
    Quota,
    RequestFailed,
    ResourceType,
    RoleMember,
    Security,
)
from streamlog.client.sync import Client

NODE = sys.argv[1]
PATIENT = CallPolicy(60_000, 60_000, 60_000)
PASSWORD = "the password of the shop"


def login(**security):
    return Client(NODE, client_id="script", policy=PATIENT, security=Security(**security))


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


def users(admin):
    admin.create_user("shop", PASSWORD, roles=["shops"])
    rights = [
        Acl("Role:shops", Operation.ALL, kind, "shop.", prefixed=True)
        for kind in (ResourceType.TOPIC, ResourceType.GROUP)
    ]
    denial = Acl("User:shop", Operation.ALL, ResourceType.TOPIC, "shop.secret", deny=True)
    admin.alter_access(put=[*rights, denial, Quota("shop", calls_per_second=10_000)])
    assert RoleMember("shops", "shop") in admin.describe_access()
    decisions = admin.check_access(ResourceType.TOPIC, "shop.secret", user="shop")
    assert not any(each.allowed for each in decisions)
    return admin.create_api_key("shop", description="of the script").token


def messages(client):
    admin, producer = client.admin(), client.producer()
    refused(PermissionDenied, admin.create_topic, "shop.secret")
    admin.create_topic("shop.mails", partitions=1, config={"deduplication.window.ms": "10m"})
    settings = {"backoff.ms": 0, "lease.ms": "10m", "priority.levels": 2}
    assert admin.create_queue("shop.work", topic="shop.mails", settings=settings) is True
    assert admin.create_queue("shop.work", topic="shop.mails", settings=settings) is False
    refused(QueueExists, admin.create_queue, "shop.work", topic="shop.mails")
    large = Binding("shop.mails", key="eu.#", all_of=[HeaderCondition("pages", least=10)])
    admin.create_queue("shop.print", bindings=[large], labels={"team": "post"}, from_end=True)

    first = producer.send("shop.mails", b"welcome", record_id="mail-1")
    assert producer.send("shop.mails", b"welcome", record_id="mail-1").offset == first.offset
    soon = datetime.now(UTC) + timedelta(hours=1)
    headers = {"pages": b"12", "priority": b"1"}
    producer.send("shop.mails", b"contract", key=b"eu.de", headers=headers, expires_at_ms=soon)
    assert [each.value for each in client.read("shop.mails")] == [b"welcome", b"contract"]
    until(lambda: admin.describe_queue("shop.work").ready == 2)

    queue = client.queue("shop.work", prefetch=1, lease_ms=600_000)
    urgent, plain = queue.receive(2, timeout_ms=60_000)
    assert (urgent.value, urgent.key, urgent.topic) == (b"contract", b"eu.de", "shop.mails")
    assert (plain.partition, plain.offset, plain.deliveries) == (0, first.offset, 1)
    assert urgent.extend(600) and urgent.reject("no printer")
    assert plain.nack(delay=0, error="the server is away")
    (again,) = queue.receive(timeout_ms=60_000)
    assert again.deliveries == 2 and again.release()
    queue.ack(queue.receive(timeout_ms=60_000))

    until(lambda: admin.describe_queue("shop.work").totals.dead_letters == 1)
    (letter,) = admin.list_dead_letters("shop.work", where=DeadLetterFilter(error="printer"))
    assert (letter.value, letter.attempts, letter.topic) == (b"contract", 1, "shop.mails")
    assert admin.redrive_dead_letters("shop.work", limit=1, per_second=20) == 1
    handled = []
    queue.run(lambda message: (handled.append(message.value), queue.stop()), concurrency=2)
    assert handled == [b"contract"]

    admin.alter_queue("shop.work", settings={"paused": "true"}, reset=["lease.ms"])
    described = admin.describe_queue("shop.work")
    assert described.paused and not described.problems and "lease.ms" not in described.settings
    assert (described.ready, described.leased, described.delayed, described.dead) == (0, 0, 0, 0)
    assert described.totals.acknowledged == 2
    assert [each.name for each in admin.list_queues("shop.")] == ["shop.print", "shop.work"]
    admin.purge_queue("shop.work")
    admin.delete_queue("shop.work")
    refused(QueueUnknown, admin.describe_queue, "shop.work")


def schedules(client):
    reminder = client.schedule("shop.mails", b"later", key=b"ada", delay=timedelta(days=30))
    assert client.schedule("shop.mails", b"never", delay=3_600, message_id="mine") == "mine"
    page = client.list_scheduled("shop.mails", limit=10)
    assert (page.total, [each.id for each in page.messages]) == (2, ["mine", reminder])
    assert client.cancel_scheduled("shop.mails", "mine")
    assert client.reschedule("shop.mails", reminder, at=datetime.now(UTC))
    until(lambda: b"later" in [each.value for each in client.read("shop.mails")])


def requests(client):
    with client.serve("shop.shout", lambda request: request.value.decode().upper().encode()):
        assert client.request("shop.shout", b"hello", timeout=60).value == b"HELLO"
        refused(RequestFailed, client.request, "shop.shout", b"\xff", timeout=60)


async def with_asyncio(token):
    security = Security(token=token)
    async with streamlog.client.Client(NODE, policy=PATIENT, security=security) as client:
        async for message in client.queue("shop.print"):
            assert message.value == b"contract"
            assert await message.ack()
            break


with login(user="admin", password=os.environ["ADMIN_PASSWORD"]) as root:
    key = users(root.admin())
with login(user="shop", password="a wrong password") as stranger:
    refused(AuthenticationFailed, stranger.admin().list_topics)
with login(user="shop", password=PASSWORD) as shop:
    messages(shop)
    schedules(shop)
    requests(shop)
asyncio.run(with_asyncio(key))
