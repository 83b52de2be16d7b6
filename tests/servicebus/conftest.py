"""Gives the scenarios one cluster of three nodes, with clients on two of them. See README.md."""

from uuid import uuid4

import pytest

from tests.servicebus.client import service_bus
from tests.servicebus.entities import create, entity
from tests.support.brokers import STREAMLOG, running_streamlog
from tests.support.processes.isolated import require_isolation


@pytest.fixture(scope="session")
def cluster(tmp_path_factory):
    require_isolation()
    with running_streamlog(tmp_path_factory.mktemp(STREAMLOG), protocols=["servicebus"]) as started:
        yield started
    for node in started.addresses:
        assert "Traceback" not in started.log_of(node).read_text(), started.log_of(node)


@pytest.fixture
def bus(cluster):
    with service_bus(cluster, 1) as client:
        yield client


@pytest.fixture
def other(cluster):
    with service_bus(cluster, 2) as client:
        yield client


@pytest.fixture
def name():
    return uuid4().hex


@pytest.fixture
def queue(cluster, name):
    create(cluster, entity(name))
    return name


@pytest.fixture
def session_queue(cluster, name):
    create(cluster, entity(name, RequiresSession=True))
    return name
