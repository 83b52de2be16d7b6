"""Gateways with very many polls, and while nodes and gateways are killed."""

import asyncio
import json
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from itertools import cycle

import pytest
from botocore.exceptions import BotoCoreError, ClientError

from streamlog.adapters.process import reserve_descriptors
from streamlog.client import Admin
from streamlog.client.sync import Client
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENCE_S
from tests.support.processes.node_processes import until
from tests.support.processes.sqs_gateway import gateway

POLLS, GROUPS, EACH = 2_000, 4, 150


@pytest.fixture
def cluster(tmp_path, request):
    cluster = LocalCluster(tmp_path, request.param)
    try:
        asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


async def call(address, action, **given):
    body = json.dumps({"QueueUrl": "q", **given})
    reader, writer = await asyncio.open_connection(*address)
    with closing(writer):
        head = f"POST / HTTP/1.0\r\nX-Amz-Target: AmazonSQS.{action}\r\nContent-Length: {len(body)}"
        writer.write(f"{head}\r\n\r\n{body}".encode())
        return json.loads((await reader.read()).partition(b"\r\n\r\n")[2])


@pytest.mark.parametrize("cluster", [1], indirect=True)
async def test_more_polls_than_a_connection_to_a_node_carries_all_wait_at_once(cluster):
    async def poll():
        while not (told := await call(at, "ReceiveMessage", WaitTimeSeconds=20)):
            pass
        return told["Messages"][0]["Body"]

    reserve_descriptors(POLLS)
    with gateway(cluster.bootstrap, "--no-signatures") as running:
        at = running.address
        await call(at, "CreateQueue", QueueName="q", Attributes={"VisibilityTimeout": "600"})
        polls = asyncio.gather(*(poll() for _ in range(POLLS)))
        async with Admin(cluster.bootstrap) as admin, asyncio.timeout(2 * PATIENCE_S):
            while (await admin.describe_queue("sqs.q")).waiting_receivers < POLLS:
                await asyncio.sleep(0.1)
            for first in range(0, POLLS, 10):
                entries = [{"Id": str(n), "MessageBody": str(n)} for n in range(first, first + 10)]
                await call(at, "SendMessageBatch", Entries=entries)
            assert sorted(map(int, await polls)) == [*range(POLLS)]


@pytest.mark.parametrize("cluster", [3], indirect=True)
def test_fifo_messages_come_in_order_while_each_node_and_a_gateway_are_killed(cluster):
    def patiently(action, **given):
        for client in cycle(clients):
            assert time.monotonic() < end_s
            try:
                return getattr(client, action)(**given)
            except BotoCoreError:
                continue
            except ClientError as error:
                if error.response["Error"]["Code"] != "ServiceUnavailable":
                    raise
        return None

    def send(group):
        for number in range(EACH):
            fifo = {"MessageGroupId": str(group), "MessageDeduplicationId": f"{group}/{number}"}
            patiently("send_message", QueueUrl="q.fifo", MessageBody=f"{group} {number}", **fifo)

    def has_come(count):
        return len(got[0]) >= count

    def work():
        while sum(map(len, got.values())) < GROUPS * EACH:
            told = patiently("receive_message", QueueUrl="q.fifo", WaitTimeSeconds=1)
            for each in told.get("Messages", ()):
                group, number = map(int, each["Body"].split())
                got[group].setdefault(each["MessageId"], number)
                patiently("delete_message", QueueUrl="q.fifo", ReceiptHandle=each["ReceiptHandle"])

    got, end_s = {group: {} for group in range(GROUPS)}, time.monotonic() + 4 * PATIENCE_S
    with (
        gateway(cluster.bootstrap, "--no-signatures") as one,
        gateway(cluster.bootstrap, "--no-signatures") as two,
        closing(one.client("sqs")) as first,
        closing(two.client("sqs")) as second,
        ThreadPoolExecutor(2 * GROUPS) as pool,
    ):
        clients = first, second
        patiently(
            "create_queue",
            QueueName="q.fifo",
            Attributes={"FifoQueue": "true", "VisibilityTimeout": "3"},
        )
        jobs = [
            job for group in range(GROUPS) for job in (pool.submit(send, group), pool.submit(work))
        ]
        for node in (1, 2, 3):
            until(partial(has_come, 20 * node), "messages flow")
            cluster.kill(node)
            if node == 2:
                one.process.kill()
            asyncio.run(cluster.restart(node))
        for job in jobs:
            job.result()
    assert [[*got[group].values()] for group in range(GROUPS)] == [[*range(EACH)]] * GROUPS


@pytest.mark.parametrize("cluster", [3], indirect=True)
def test_a_fifo_topic_reaches_each_queue_in_order_while_nodes_and_a_gateway_are_killed(cluster):
    def publish(publisher):
        for number in range(EACH // 3):
            for client in cycle(clients[:: 1 if publisher % 2 else -1]):
                assert time.monotonic() < end_s
                with suppress(BotoCoreError, ClientError):
                    body = f"{publisher} {number}"
                    client.publish(TopicArn=topic, Message=body, MessageGroupId="g")
                    published.append(body)
                    break

    def values(name):
        return [record.value.decode() for record in native.read(name)]

    published, end_s = [], time.monotonic() + 4 * PATIENCE_S
    with (
        gateway(cluster.bootstrap, "--no-signatures") as one,
        gateway(cluster.bootstrap, "--no-signatures") as two,
        closing(one.client("sns")) as first,
        closing(two.client("sns")) as second,
        closing(two.client("sqs")) as sqs,
        Client(cluster.bootstrap) as native,
        ThreadPoolExecutor(6) as pool,
    ):
        clients = first, second
        attributes = {"FifoTopic": "true", "ContentBasedDeduplication": "true"}
        topic = first.create_topic(Name="t.fifo", Attributes=attributes)["TopicArn"]
        for name in ("a.fifo", "b.fifo"):
            sqs.create_queue(QueueName=name, Attributes={"FifoQueue": "true"})
            queue = {"Protocol": "sqs", "Endpoint": f"arn:aws:sqs:us-east-1:123456789012:{name}"}
            first.subscribe(TopicArn=topic, **queue, Attributes={"RawMessageDelivery": "true"})

        def has_published(count):
            return len(published) >= count

        def has_copies(name):
            return len(values(name)) >= len(published)

        jobs = [pool.submit(publish, number) for number in range(6)]
        for node in (1, 2, 3):
            until(partial(has_published, 30 * node), "messages flow")
            cluster.kill(node)
            if node == 2:
                one.process.kill()
            asyncio.run(cluster.restart(node))
        for job in jobs:
            job.result()
        log = values("sns.t.fifo")
        assert sorted(log) == sorted(published)
        for name in ("sqs.a.fifo", "sqs.b.fifo"):
            until(partial(has_copies, name), "all copies are stored")
            assert values(name) == log
