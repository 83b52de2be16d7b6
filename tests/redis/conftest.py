"""Runs each scenario against Redis and against streamlog, in RESP2 and RESP3. See README.md."""

from contextlib import ExitStack
from itertools import cycle
from uuid import uuid4

import pytest

from benchmarks.peers.redis import Redis
from tests.redis.client import redis_client
from tests.support.brokers import STREAMLOG, running_peer, running_streamlog
from tests.support.processes.isolated import require_isolation


@pytest.fixture(scope="session")
def original(tmp_path_factory):
    """Yield a list with the address of a real Redis."""
    require_isolation()
    with running_peer(Redis(tmp_path_factory.mktemp("redis"))) as server:
        yield server.redis_addresses


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    require_isolation()
    with running_streamlog(tmp_path_factory.mktemp(STREAMLOG), protocols=["redis"]) as started:
        yield started
    for node in started.addresses:
        assert "Traceback" not in started.log_of(node).read_text(), started.log_of(node)


@pytest.fixture
def streamlog(cluster):
    return list(cluster.listeners["redis"].values())


@pytest.fixture(params=["original", STREAMLOG])
def addresses(request):
    return request.getfixturevalue(request.param)


@pytest.fixture(params=[2, 3], ids=["resp2", "resp3"])
def protocol(request):
    return request.param


@pytest.fixture
def connect(addresses, protocol):
    """Return a function that connects a client to the next node."""
    turns = cycle(addresses)
    with ExitStack() as stack:
        yield lambda **options: stack.enter_context(
            redis_client(next(turns), protocol=protocol, **options)
        )


@pytest.fixture
def key():
    return f"test:{uuid4().hex}"
