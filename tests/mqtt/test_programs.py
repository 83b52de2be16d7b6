"""Everyday scenarios with MQTT.js over WebSocket, and with Mosquitto's command-line clients."""

import itertools
import json
import subprocess

import pytest

from benchmarks.peers.mosquitto import PREFIX
from tests.mqtt.brokers import PASSWORD, USER
from tests.mqtt.install import MQTT_JS
from tests.mqtt.packets import V3, V5
from tests.mqtt.wire import unique
from tests.support.brokers import WAIT_S, background

pytestmark = pytest.mark.parametrize("version", [V3, V5], ids=["v3", "v5"])


def run(command, **options):
    return subprocess.check_output(command, text=True, timeout=WAIT_S, **options)


def test_mqtt_js(broker, version, topic):
    urls = [broker.url("ws", node) for node in (1, 2, 3)]
    properties = {"responseTopic": "a/b", "userProperties": {"unit": ["C", "K"]}}
    assert json.loads(run(["node", MQTT_JS / "scenarios.js", str(version), topic, *urls])) == {
        "qos": [[0, 0], [1, 1_000], [2, 2_000]],
        "retained": "on",
        "will": "gone",
        "resume": [True, "missed"],
        "shared": ["a", "b"],
        "properties": properties if version == V5 else None,
    }


@pytest.fixture(params=["mqtt", "mqtts"])
def tool(request, broker, version, topic, tmp_path):
    """Return a function that gives the command line of mosquitto_NAME for the next node."""
    nodes, common = itertools.count(1), ["-V", "5" if version == V5 else "311", "-t", topic]
    if request.param == "mqtts":
        broker = request.getfixturevalue("secured")
        common += ["--cafile", broker.ca_file, "-u", USER, "-P", PASSWORD]

    def command(name, options):
        host, port = broker.address(node=next(nodes))
        # The programs would read default options from the user's configuration directory.
        program = ["env", f"XDG_CONFIG_HOME={tmp_path}", PREFIX / "bin" / f"mosquitto_{name}"]
        return [*program, "-h", host, "-p", str(port), *common, *options.split()]

    return command


def test_lines_wait_for_a_persistent_subscriber(tool):
    session, lines = f"-c -i {unique()} -q 2", "".join(f"{number}\n" for number in range(50))
    run(tool("sub", f"{session} -E"))
    run(tool("pub", "-q 1 -l"), input=lines)
    assert run(tool("sub", f"{session} -C 50")) == lines


def test_status_is_retained_and_replaced_by_a_will(tool, topic):
    run(tool("pub", "-r -m on"))
    options = f"--will-topic {topic} --will-payload off -W {WAIT_S:.0f}"
    with background(tool("sub", f"-C 2 -W {WAIT_S:.0f}"), stdout=subprocess.PIPE) as watcher:
        assert watcher.stdout.readline() == b"on\n"
        with background(tool("sub", options), stdout=subprocess.PIPE) as lamp:
            assert lamp.stdout.readline() == b"on\n"
        assert watcher.stdout.read() == b"off\n"
