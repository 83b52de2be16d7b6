"""Runs each scenario once against RabbitMQ and once against streamlog. See README.md."""

from contextlib import ExitStack, closing
from itertools import count
from typing import NamedTuple
from uuid import uuid4

import pytest

from streamlog.tools.local_cluster import HOST
from tests.stomp.brokers import TCP_PORT, WEB_PORT, RabbitMqWithStomp
from tests.stomp.client import StompClient
from tests.support.brokers import STREAMLOG, running_peer, running_streamlog
from tests.support.processes.isolated import require_isolation


class Broker(NamedTuple):
    name: str
    tcp: list[str]
    web: list[str]


@pytest.fixture(scope="session", params=["rabbitmq", STREAMLOG])
def broker(request, tmp_path_factory):
    require_isolation()
    directory = tmp_path_factory.mktemp(name := request.param)
    if name != STREAMLOG:
        with running_peer(RabbitMqWithStomp(directory, 1)):
            yield Broker(name, [f"{HOST}:{TCP_PORT}"], [f"{HOST}:{WEB_PORT}"])
        return
    with running_streamlog(directory, protocols=["stomp"]) as cluster:
        yield Broker(name, *(list(cluster.listeners[n].values()) for n in ("stomp", "stomp-ws")))
    for node in cluster.addresses:
        assert "Traceback" not in cluster.log_of(node).read_text(), cluster.log_of(node)


@pytest.fixture(params=["1.2", "ws"])
def kind(request):
    return request.param


@pytest.fixture
def connect(broker, kind):
    """Return a function that connects a client to the next node."""
    addresses, turns = broker.web if kind == "ws" else broker.tcp, count()
    with ExitStack() as stack:
        yield lambda **options: stack.enter_context(
            closing(StompClient(addresses[next(turns) % len(addresses)], kind, **options))
        )


@pytest.fixture
def queue():
    return f"/queue/{uuid4().hex}"


@pytest.fixture
def topic():
    return f"/topic/{uuid4().hex}"
