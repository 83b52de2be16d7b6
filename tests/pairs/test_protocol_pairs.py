"""A message keeps its key, body and properties between every pair of protocols. See README.md."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from importlib import import_module
from pathlib import Path

import pytest

from streamlog.client.sync import Client
from tests.pairs.message import KEY, Message
from tests.support.brokers import running_streamlog
from tests.support.patience import PATIENT
from tests.support.processes.isolated import require_isolation

PROTOCOLS = {
    file.stem: import_module(f"tests.pairs.protocols.{file.stem}")
    for file in sorted(Path(__file__).with_name("protocols").glob("*.py"))
}


def for_all_protocols(function):
    """Call a function with each protocol's name at the same time, and return the results by name."""
    with ThreadPoolExecutor(len(PROTOCOLS)) as threads:
        return dict(zip(PROTOCOLS, threads.map(function, PROTOCOLS), strict=True))


@pytest.fixture
def ends(tmp_path):
    """Connect a client of each protocol, and yield its functions `send` and `receive` by name."""
    require_isolation()
    listeners = {each.LISTENER for each in PROTOCOLS.values() if hasattr(each, "LISTENER")}
    with (
        running_streamlog(tmp_path, kafka=True, protocols=sorted(listeners)) as cluster,
        Client(cluster.bootstrap, policy=PATIENT) as client,
        ExitStack() as stack,
    ):
        yield for_all_protocols(
            lambda name: stack.enter_context(PROTOCOLS[name].connect(cluster, client))
        )
    for node in cluster.addresses:
        assert "Traceback" not in cluster.log_of(node).read_text(), cluster.log_of(node)


def test_streamlog_carries_a_message_between_every_pair_of_protocols(ends):
    def received_by(name):
        _, receive = ends[name]
        return receive().without_metadata()

    for sender, (send, _) in ends.items():
        body, headers = f"21 °C from {sender}".encode(), {"unit": "°C", "Floor": "2"}
        send(message := Message(KEY, body, "text/plain", "request-7", headers))
        for receiver, received in for_all_protocols(received_by).items():
            sends = getattr(PROTOCOLS[sender], "SENDS_PROPERTIES", True)
            receives = getattr(PROTOCOLS[receiver], "RECEIVES_PROPERTIES", True)
            expected = message if sends and receives else message.without_properties()
            assert received == expected, f"from {sender} to {receiver}"
