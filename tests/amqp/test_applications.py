"""Celery and Spring AMQP lose no task when the node that their worker is connected to is killed."""

import asyncio
import os
import sys
from subprocess import PIPE

import pytest

from benchmarks.peers.peer import CACHE, install_jars
from tests.amqp.brokers import BROKERS, running
from tests.amqp.client import Client
from tests.amqp.programs import CLIENTS, compile_java
from tests.support.brokers import STREAMLOG, background

pytestmark = pytest.mark.exhaustive
SPRING = CACHE / "spring-rabbit-3.2.8"


@pytest.fixture
def cluster(name, tmp_path):
    with running(name, tmp_path, rabbitmq_nodes=3) as started:
        yield started


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
@pytest.mark.parametrize("name", [STREAMLOG])
def test_celery(cluster, queue_type):
    """RabbitMQ is left out, because Celery 5.7's worker reconnects to it forever after the kill."""

    def environment(urls):
        return os.environ | {"CELERY_BROKER_URL": ";".join(urls), "QUEUE_TYPE": queue_type}

    worker = [sys.executable, "-m", "celery", "--app=tests.amqp.clients.celery_app", "worker"]
    worker += ["--concurrency=2", "--hostname=worker@test"]
    caller = [sys.executable, "-m", "tests.amqp.clients.celery_caller"]
    with (
        background(worker, env=environment(cluster.urls)),
        background(caller, env=environment(cluster.urls[1:]), stdin=PIPE, stdout=PIPE) as calling,
    ):
        assert calling.stdout.readline() == b"busy\n"
        cluster.kill(1)
        calling.stdin.close()
        assert calling.wait(600) == 0


@pytest.fixture(scope="module")
def listener(tmp_path_factory):
    asyncio.run(install_jars(CLIENTS / "java" / "spring-pom.xml", SPRING.name))
    return compile_java("SpringListener", SPRING, tmp_path_factory.mktemp("spring"))


@pytest.mark.parametrize("name", BROKERS)
def test_spring_listener(cluster, listener, time_limit):
    client, tasks = Client(cluster.urls[1]), [str(number) for number in range(300)]
    environment = os.environ | {"ADDRESSES": ",".join(cluster.addresses)}
    with client.connection, background(listener, env=environment):
        client.until(lambda: not client.is_missing("tasks"))
        client.until(lambda: client.describe("tasks").consumer_count == 2)
        results = client.consume("results")
        client.publish("task.new", tasks[:200], "work", content_type="text/plain")
        client.until(lambda: results)
        cluster.kill(1)
        client.publish("task.new", tasks[200:], "work", content_type="text/plain")
        expected = {f"done {task}".encode() for task in tasks}
        client.until(lambda: {each.body for each in results} == expected)
