"""The same scenarios with aio-pika, amqplib and RabbitMQ's Java client.

Each library has a program in clients/. It gets a scenario, an unused name for its queue or exchange,
and the URLs of two nodes. It sends through the first node, and reports what the second delivers.
"""

import asyncio
import subprocess

import pytest

from benchmarks.peers import rabbitmq
from tests.amqp.client import unique
from tests.amqp.clients import with_aio_pika
from tests.amqp.programs import CLIENTS, compile_java
from tests.support.brokers import WAIT_S, install_node_program

RESULTS = {
    "hello": "hello",
    "work": "a b c a true",
    "fanout": "a b a b",
    "routing": "error warning",
    "topics": "disk.error net.error disk",
    "rpc": "PING 7",
    "direct_reply": "PING 7",
    "confirms": "312 500",
    "dead_letter": "a rejected 1",
    "refusal": "406 0",
}
pytestmark = pytest.mark.parametrize("scenario", RESULTS)


@pytest.fixture(scope="session")
def amqplib(tmp_path_factory):
    directory = install_node_program(CLIENTS / "amqplib", tmp_path_factory.mktemp("npm"))
    return ["node", directory / "scenarios.js"]


@pytest.fixture(scope="session")
def java(tmp_path_factory):
    asyncio.run(rabbitmq.install_client())
    return compile_java("Scenarios", rabbitmq.LIBS, tmp_path_factory.mktemp("java"))


async def test_aio_pika(broker, scenario):
    async with asyncio.timeout(WAIT_S):
        assert await with_aio_pika.run(scenario, unique(), *broker.urls[1:]) == RESULTS[scenario]


@pytest.mark.exhaustive
@pytest.mark.parametrize("library", ["amqplib", "java"])
def test_other_language(request, broker, library, scenario):
    command = [*request.getfixturevalue(library), scenario, unique(), *broker.urls[1:]]
    output = subprocess.check_output(command, text=True, timeout=2 * WAIT_S)
    assert output.strip() == RESULTS[scenario]
