"""Runs each scenario once against RabbitMQ and once against streamlog. See README.md."""

import itertools
import signal

import pytest

pytest.register_assert_rewrite("tests.amqp.client", "tests.amqp.wire")

from tests.amqp.brokers import BROKERS, running  # noqa: E402
from tests.amqp.client import Client  # noqa: E402
from tests.support.brokers import WAIT_S  # noqa: E402


@pytest.fixture(scope="session", params=BROKERS)
def broker(request, tmp_path_factory):
    with running(request.param, tmp_path_factory.mktemp(request.param)) as started:
        yield started


@pytest.fixture
def time_limit():
    """Fail a test whose client waits forever for an answer."""
    before = signal.signal(signal.SIGALRM, lambda *_: pytest.fail("The broker did not answer."))
    signal.setitimer(signal.ITIMER_REAL, 3 * WAIT_S, WAIT_S)
    yield
    signal.setitimer(signal.ITIMER_REAL, 0)
    signal.signal(signal.SIGALRM, before)


@pytest.fixture
def connect(broker, time_limit):
    """Return a function that connects a new client, each time to the next node."""
    urls, clients = itertools.cycle(broker.urls), []

    def connected(**options):
        clients.append(Client(next(urls), **options))
        return clients[-1]

    yield connected
    for each in clients:
        if each.connection.is_open:
            each.connection.close()


@pytest.fixture
def client(connect):
    return connect()


@pytest.fixture
def other(client, connect):
    """A second client, on another node."""
    return connect()


@pytest.fixture(params=["durable", "exclusive"])
def declare(request, client):
    """Return a function with which `client` declares a queue.

    The test runs twice, because streamlog stores durable queues and keeps exclusive ones in memory.
    """
    return lambda **arguments: client.queue(request.param, **arguments)
