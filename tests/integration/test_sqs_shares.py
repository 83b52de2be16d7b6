"""One user cannot use up what all users of a gateway share. The gateway runs here, with small limits."""

import asyncio
import json
import socket
from contextlib import AsyncExitStack, aclosing, closing
from dataclasses import replace

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from streamlog.adapters.http.asgi_server import serving_asgi
from streamlog.client import Acl, Client, Operation, ResourceType, Security
from streamlog.client.sync import Admin
from streamlog.gateways.sqs import application, moves
from streamlog.gateways.sqs.keys import GatewayKeys
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENCE_S

CONNECTIONS, MEMORY_BYTES, MOVES = 32, 1 << 20, 8
ARN = "arn:aws:sqs:us-east-1:123456789012:"


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    """A secured node, and the keys of a greedy user, who has two, and of a modest one."""
    cluster = LocalCluster(tmp_path_factory.mktemp("shares"), 1, secure=True)
    try:
        asyncio.run(cluster.start())
        with Admin(cluster.bootstrap, security=cluster.security) as admin:
            for user in ("greedy", "modest"):
                admin.create_user(user, None)
                kinds = ResourceType.TOPIC, ResourceType.GROUP
                admin.alter_access(put=[Acl(f"User:{user}", Operation.ALL, k, "*") for k in kinds])
            yield cluster, [admin.create_api_key(u).token for u in ("greedy", "greedy", "modest")]
    finally:
        cluster.kill_all()


class Callers:
    def __init__(self, port, keys, stack):
        self._port, self._stack = port, stack
        *self.greedy, self.modest = keys

    async def begin(self, key, action, withheld_bytes=0, **given):
        """Send a signed request on a new connection, and return that connection."""
        host, body = f"127.0.0.1:{self._port}", json.dumps(given).encode()
        request = AWSRequest(
            "POST", f"http://{host}/", {"X-Amz-Target": f"AmazonSQS.{action}"}, body
        )
        SigV4Auth(Credentials(key[4:20], key), "sqs", "us-east-1").add_auth(request)
        headers = {"Host": host, "Content-Length": len(body), **request.headers}
        head = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        reader, writer = await self.connect()
        writer.write(f"POST / HTTP/1.0\r\n{head}\r\n".encode() + body[: len(body) - withheld_bytes])
        return reader, writer

    async def connect(self):
        reader, writer = await asyncio.open_connection("127.0.0.1", self._port)
        self._stack.enter_context(closing(writer))
        return reader, writer

    async def status(self, key, action, **given):
        return await status_of(await self.begin(key, action, **given))


async def status_of(connection):
    async with asyncio.timeout(PATIENCE_S):
        return int((await connection[0].read()).split()[1])


async def first_status(connections):
    waits = [asyncio.create_task(status_of(each)) for each in connections]
    done, others = await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    for each in others:
        each.cancel()
    return done.pop().result()


@pytest.fixture
async def callers(node, tmp_path, monkeypatch):
    cluster, tokens = node
    monkeypatch.setattr(application, "BUFFERED_BYTES_MAX", MEMORY_BYTES)
    monkeypatch.setattr(moves, "RUNNING_MAX", MOVES)
    (file := tmp_path / "keys").touch(0o600)
    file.write_text("\n".join(tokens))
    tls = Security(ca_file=cluster.ca_file)
    keys = GatewayKeys(
        file, lambda key: Client(cluster.bootstrap, security=replace(tls, token=key))
    )
    async with AsyncExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        await stack.enter_async_context(aclosing(keys))
        gateway = application.SqsApplication(keys, CONNECTIONS)
        await stack.enter_async_context(aclosing(gateway))
        await stack.enter_async_context(serving_asgi(gateway, listener, None, CONNECTIONS))
        stack.callback(gateway.stopping.set)
        made = Callers(listener.getsockname()[1], tokens, stack)
        for key in tokens:
            assert await made.status(key, "CreateQueue", QueueName="empty") == 200
        yield made


async def test_long_polls(callers):
    poll = {"QueueUrl": "empty", "WaitTimeSeconds": 20}
    keys = callers.greedy * (CONNECTIONS * 3 // 8 + 1)
    polls = [await callers.begin(key, "ReceiveMessage", **poll) for key in keys]
    assert await first_status(polls) == 429
    assert await callers.status(callers.modest, "GetQueueUrl", QueueName="empty") == 200


@pytest.mark.parametrize("withheld_bytes", [0, 1], ids=["signed", "unfinished"])
async def test_memory(callers, withheld_bytes):
    large = {
        "QueueUrl": "empty",
        "Padding": "x" * (MEMORY_BYTES // 16 + application.SMALL_BODY_BYTES),
    }
    held = [
        await callers.begin(key, "ReceiveMessage", withheld_bytes, WaitTimeSeconds=20, **large)
        for key in callers.greedy * 10
    ]
    assert await first_status(held) == 503
    assert await callers.status(callers.modest, "ListQueueTags", **large) == 200


async def test_move_tasks(callers):
    async def start(key, name):
        policy = json.dumps({"deadLetterTargetArn": ARN + name, "maxReceiveCount": 1})
        attributes = {"RedrivePolicy": policy}
        await callers.status(key, "CreateQueue", QueueName=name)
        await callers.status(key, "SetQueueAttributes", QueueUrl="empty", Attributes=attributes)
        await callers.status(
            key, "SendMessage", QueueUrl=name, MessageBody="keeps the task running"
        )
        await callers.status(key, "ReceiveMessage", QueueUrl=name, VisibilityTimeout=600)
        return await callers.status(key, "StartMessageMoveTask", SourceArn=ARN + name)

    statuses = [await start(callers.greedy[n % 2], f"dead{n}") for n in range(MOVES + 1)]
    assert statuses == [200] * MOVES + [429]
    assert await start(callers.modest, "modest") == 200
