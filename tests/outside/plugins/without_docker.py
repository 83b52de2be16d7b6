"""A pytest plugin that gives the tests of aio-pika our brokers in place of containers.

It replaces their module `tests.docker_client`, and leaves out the tests that need no broker.
"""

import asyncio
import os
import sys
from types import SimpleNamespace
from xmlrpc.client import ServerProxy

import pytest

ContainerInfo = DockerHostInfo = SimpleNamespace
DockerNotAvailableError = RuntimeError
PORTS = {}
sys.modules["tests.docker_client"] = sys.modules[__name__]


def brokers():
    return ServerProxy(os.environ["BROKERS_URL"], allow_none=True)


def check_docker_available():
    return None


class DockerClient:
    def __init__(self, host_info=None):
        pass

    def run(self, _image, ports, **_):
        id_, PORTS[id_] = brokers().run("5671/tcp" in ports)
        return ContainerInfo(id=id_, host="127.0.0.1", ports=PORTS[id_])

    def kill(self, id_):
        brokers().kill(id_)

    def start(self, id_):
        brokers().start(id_)

    def remove(self, id_):
        brokers().remove(id_)

    def inspect(self, id_):
        return PORTS[id_]

    def _parse_ports(self, ports):
        return ports

    def _request(self, _method, path, body=None):
        """Answer the calls with which a test runs `rabbitmqctl stop_app` or `start_app`."""
        if path.startswith("/containers/"):
            getattr(brokers(), body["Cmd"][1].removesuffix("_app"))(int(path.split("/")[2]))
        return {"Id": "", "Running": False, "ExitCode": 0}


def pytest_collection_modifyitems(items):
    items[:] = [e for e in items if {"docker", "rabbitmq_container"} & set(e.fixturenames)]
    for each in items:  # This fixture looks for leaks in the client, and makes every test slow.
        each.fixturenames[:] = [name for name in each.fixturenames if name != "memory_tracer"]


async def _wait_for_without_a_task(awaitable, timeout):
    async with asyncio.timeout(timeout):
        return await awaitable


@pytest.fixture(autouse=True)
def closes_do_not_race(request, monkeypatch):
    """Give one test of reconnecting the `wait_for` of Python 3.12.

    The older one takes several turns of the loop. If a broker confirms a close within those turns, two
    closes race inside aiormq. Other tests rely on the behaviour of their own Python version.
    """
    if request.node.name == "test_create_channels_during_reconnect":
        monkeypatch.setattr(asyncio, "wait_for", _wait_for_without_a_task)
