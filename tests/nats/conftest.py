"""Runs each scenario against NATS and against streamlog. See README.md."""

from contextlib import AsyncExitStack
from itertools import cycle
from uuid import uuid4

import pytest

from streamlog.tools.local_cluster import HOST, free_ports
from tests.nats.client import nats_client
from tests.nats.install import SERVER
from tests.support.brokers import STREAMLOG, background, running_streamlog
from tests.support.patience import wait_until
from tests.support.processes.isolated import require_isolation


@pytest.fixture(scope="session")
def original(tmp_path_factory):
    """Yield a list with the address of a real NATS server, without JetStream."""
    require_isolation()
    [port], log = free_ports(1), tmp_path_factory.mktemp("nats") / "log"
    with background([SERVER, "--addr", HOST, "--port", str(port), "--log", log]):
        wait_until(lambda: log.exists() and "Server is ready" in log.read_text())
        yield [f"{HOST}:{port}"]


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    require_isolation()
    with running_streamlog(tmp_path_factory.mktemp(STREAMLOG), protocols=["nats"]) as started:
        yield started
    for node in started.addresses:
        assert "Traceback" not in started.log_of(node).read_text(), started.log_of(node)


@pytest.fixture
def streamlog(cluster):
    return list(cluster.listeners["nats"].values())


@pytest.fixture(params=["original", STREAMLOG])
def server(request):
    return request.param


@pytest.fixture
def addresses(request, server):
    return request.getfixturevalue(server)


@pytest.fixture
async def connect(addresses):
    """Return a function that connects a client to the next node."""

    async def connect(**options):
        return await stack.enter_async_context(await nats_client(next(turns), **options))

    turns = cycle(addresses)
    async with AsyncExitStack() as stack:
        yield connect


@pytest.fixture
def subject():
    return uuid4().hex
