"""Runs each scenario once against Mosquitto and once against streamlog. See README.md."""

import itertools
import re
from contextlib import ExitStack, closing
from fnmatch import fnmatchcase
from functools import partial

import pytest

pytest.register_assert_rewrite("tests.mqtt.packets", "tests.mqtt.wire", "tests.mqtt.device")

from tests.mqtt.brokers import BROKERS, LOGIN, MOSQUITTO, running  # noqa: E402
from tests.mqtt.deviations import DEVIATIONS  # noqa: E402
from tests.mqtt.device import Device  # noqa: E402
from tests.mqtt.packets import V5  # noqa: E402
from tests.mqtt.wire import Wire, unique  # noqa: E402
from tests.support.brokers import WAIT_S  # noqa: E402


def pytest_configure(config):
    config.addinivalue_line("markers", "statements: the normative statements that a test checks")


def pytest_itemcollected(item):
    # Over WebSocket, Mosquitto takes a tenth of a second for many of its answers.
    if MOSQUITTO in item.name and re.search(r"\bws\b|mqtt_js", item.name):
        item.add_marker(pytest.mark.exhaustive)
    for pattern, reason in DEVIATIONS.items():
        if MOSQUITTO in item.name and fnmatchcase(item.name, f"test_{pattern}*"):
            item.add_marker(pytest.mark.xfail(reason=reason, strict=True))


@pytest.fixture
def wait_s(request):
    """A scenario that must fail does not wait long for an answer that will not come."""
    return 0.5 if request.node.get_closest_marker("xfail") else WAIT_S


def shared(name, secure=False):
    @pytest.fixture(scope="session")
    def started(tmp_path_factory):
        with running(name, tmp_path_factory.mktemp(name), secure) as broker:
            yield broker

    return started


mosquitto, streamlog = map(shared, BROKERS)
secured_mosquitto, secured_streamlog = (shared(name, secure=True) for name in BROKERS)


@pytest.fixture(params=BROKERS)
def broker(request):
    return request.getfixturevalue(request.param)


@pytest.fixture
def secured(request, broker):
    return request.getfixturevalue(f"secured_{broker.name}")


@pytest.fixture
def version():
    return V5


@pytest.fixture
def topic():
    return f"allowed/{unique()}"


@pytest.fixture
def dial(broker, version, wait_s):
    """Return a function that opens a connection without CONNECT, by default to the next node."""
    nodes = itertools.count(1)
    with ExitStack() as stack:

        def opened(to=broker, node=None):
            wire = Wire(to.address(node=node or next(nodes)), version, wait_s, to.tls)
            return stack.enter_context(closing(wire))

        yield opened


@pytest.fixture
def connect(broker, dial):
    """Return a function that connects a client with the options of `Packets.connect`."""

    def connected(client_id=None, *, to=broker, node=None, **options):
        client = dial(to, node)
        assert client.connect(client_id, **options).code == 0
        return client

    return connected


@pytest.fixture
def resume(connect):
    """Return a function that starts or resumes a persistent session."""
    return partial(connect, clean=False, session_expiry=600)


@pytest.fixture
def log_in(connect, secured):
    return partial(connect, to=secured, login=LOGIN)


@pytest.fixture
def client(connect):
    return connect()


@pytest.fixture
def subscriber(connect, topic):
    """A client that has subscribed to `topic` with QoS 2."""
    return connect().subscribe(topic, 2)


@pytest.fixture
def devices():
    """Return a function that connects a paho client, by default to the next node."""
    nodes = itertools.count(1)
    with ExitStack() as stack:
        yield lambda *arguments, **options: stack.enter_context(
            closing(Device(*arguments, **{"node": next(nodes), **options}))
        )
