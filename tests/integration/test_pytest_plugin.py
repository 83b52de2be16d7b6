"""The pytest plugin, used by the test suites of careful and careless people.

Each test runs pytest in a subprocess. `test_wheel` checks the plugin as it is installed.
"""

import re
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.processes.node_processes import until

pytest_plugins = ["pytester"]

PAGE = Path(__file__).parents[2] / "docs" / "developers" / "testing.md"
OPTIONS = ("-p", "streamlog.tools.testing.plugin", "-p", "no:cacheprovider", "-W", "error")
HELPERS = """
import os, signal, subprocess, sys, threading, time
import confluent_kafka, pytest
from streamlog.client.sync import Client

def use_everything(cluster):
    '''Check that nothing is there, and leave one of everything under fixed names.'''
    with Client(cluster.bootstrap) as client:
        admin = client.admin()
        assert [t.name for t in admin.list_topics() if not t.name.startswith("__")] == []
        assert admin.list_groups() == admin.list_queues() == admin.describe_access() == []
        admin.create_topic("orders", config={"deduplication.window.ms": "10m"})
        admin.create_queue("mails", topic="orders")
        assert client.list_scheduled("orders").total == 0
        assert client.try_schedule("orders", b"later", message_id="reminder", delay=3600)
        value = os.urandom(8)
        client.producer().send("orders", value, record_id="first")
        with client.consumer(group="billing", topics=["orders"]) as consumer:
            assert consumer.getone(timeout_ms=20_000).value == value
        (message,) = client.queue("mails").receive(10, timeout_ms=20_000)
        assert (message.value, message.deliveries) == (value, 1)
        assert [record.value for record in client.read("orders")] == [value]
"""


@pytest.fixture(autouse=True)
def no_node_is_left(pytester, monkeypatch):
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    yield
    until(lambda: not running_nodes(pytester), "the nodes end")


def running_nodes(pytester):
    commands = []
    for file in pytester.path.rglob("node-1.pid"):
        try:
            commands.append(Path(f"/proc/{file.read_text().strip()}/cmdline").read_text())
        except OSError:
            continue
    return [command for command in commands if str(pytester.path) in command]


def clusters_started(pytester):
    return len({file.resolve() for file in pytester.path.rglob("node-1.pid")})


def run(pytester, *options):
    result = pytester.runpytest_subprocess(*OPTIONS, *options, timeout=300)
    assert not running_nodes(pytester)
    assert not list(pytester.path.rglob("node-1"))
    return result


@pytest.mark.quick
def test_the_examples_of_the_page(pytester):
    for program in re.findall(r"```python\n(.*?)```", PAGE.read_text(), re.DOTALL):
        (pytester.path / program.partition("\n")[0].removeprefix("# ")).write_text(program)
    pytester.makeini("[pytest]\nasyncio_default_fixture_loop_scope = function")
    run(pytester, "-p", "pytest_asyncio.plugin").assert_outcomes(passed=6)


def test_careful_tests_share_one_node_and_see_nothing_of_each_other(pytester, monkeypatch):
    monkeypatch.setenv("STREAMLOG_CA_FILE", "the-developers-own.crt")
    monkeypatch.setenv("STREAMLOG_PROFILE", "the-developers-own")
    pytester.makepyfile(f"""{HELPERS}
@pytest.mark.parametrize("round", range(3))
def test_native(streamlog_cluster, round):
    assert os.environ["STREAMLOG_BOOTSTRAP"] == streamlog_cluster.bootstrap
    use_everything(streamlog_cluster)

@pytest.mark.parametrize("protocol", ["classic", "consumer", "classic"])
def test_kafka(streamlog_cluster, protocol):
    address = {{"bootstrap.servers": streamlog_cluster.kafka_bootstrap}}
    producer = confluent_kafka.Producer(address)
    producer.produce("orders", value := os.urandom(8))
    assert producer.flush(20) == 0
    group = {{"group.id": "billing", "group.protocol": protocol, "auto.offset.reset": "earliest"}}
    consumer = confluent_kafka.Consumer(address | group)
    consumer.subscribe(["orders"])
    assert consumer.poll(20).value() == value
    consumer.close()

def test_without_the_fixture():
    assert os.environ["STREAMLOG_CA_FILE"] == "the-developers-own.crt"
""")
    run(pytester).assert_outcomes(passed=7)
    assert clusters_started(pytester) == 1


@pytest.mark.exhaustive
def test_careless_tests_do_not_affect_the_next(pytester):
    pytester.makepyfile(f"""{HELPERS}
left_open = []

def fail(cluster):
    raise AssertionError("on purpose")

def kill(cluster):
    cluster.kill()

def freeze(cluster):
    os.kill(int(cluster.log_file.with_suffix(".pid").read_text()), signal.SIGSTOP)

def add_a_user(cluster):
    with Client(cluster.bootstrap) as client:
        client.admin().create_user("ada", password="a long enough password")

def leave_a_consumer_and_a_worker(cluster):
    left_open.append(client := Client(cluster.bootstrap))
    left_open.append(client.consumer(group="billing", topics=["orders"]))
    left_open[-1].getone(timeout_ms=100)
    threading.Thread(target=client.queue("mails").run, args=[print], daemon=True).start()

def leave_a_kafka_producer(cluster):
    producer = confluent_kafka.Producer({{"bootstrap.servers": cluster.kafka_bootstrap}})
    left_open.append(producer)
    producer.produce("orders", b"first")
    producer.flush()

def crash_as_a_member(cluster):
    program = (
        "import os; from streamlog.client.sync import Consumer;"
        "c = Consumer(os.environ['STREAMLOG_BOOTSTRAP'], group='crashed', topics=['orders']);"
        "c.getone(); os._exit(0)"
    )
    subprocess.run([sys.executable, "-c", program], check=True)

@pytest.mark.parametrize("mistake", [
    fail, kill, freeze, add_a_user, leave_a_consumer_and_a_worker, leave_a_kafka_producer,
    crash_as_a_member, repr,
])
def test_mistake(streamlog_cluster, mistake):
    use_everything(streamlog_cluster)
    mistake(streamlog_cluster)
""")
    result = run(pytester)
    result.assert_outcomes(passed=7, failed=1)
    result.stdout.fnmatch_lines(
        ["*on purpose*", "*Captured streamlog node log*", "*coordinator_leads*"]
    )
    assert clusters_started(pytester) == 7  # A test that only fails needs no new one.


def test_each_worker_of_xdist_has_its_own_node(pytester):
    pytester.makepyfile(f"""{HELPERS}
@pytest.mark.parametrize("round", range(8))
def test_native(streamlog_cluster, round):
    use_everything(streamlog_cluster)
""")
    run(pytester, "-p", "xdist.plugin", "-n", "2").assert_outcomes(passed=8)
    assert clusters_started(pytester) == 2


@pytest.mark.parametrize(
    ("moment", "number"),
    [("node-1.pid", signal.SIGINT), ("began", signal.SIGINT), ("began", signal.SIGKILL)],
)
def test_the_node_ends_with_pytest(pytester, moment, number):
    pytester.makepyfile("""
        import pathlib, time
        def test_long(streamlog_cluster):
            pathlib.Path("began").touch()
            time.sleep(300)
    """)
    command = [sys.executable, "-m", "pytest", *OPTIONS, f"--basetemp={pytester.path / 'base'}"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        try:
            until(lambda: any(pytester.path.rglob(moment)), moment)
            until(lambda: running_nodes(pytester), "the node runs")
        finally:
            process.send_signal(number)
    if number == signal.SIGINT:
        assert process.returncode == pytest.ExitCode.INTERRUPTED
        assert not running_nodes(pytester)


def test_a_wrong_setting_is_reported_and_affects_no_other_test(pytester):
    pytester.makepyfile("""
        import pytest
        @pytest.fixture
        def wrong(monkeypatch):
            monkeypatch.setenv("STREAMLOG_DEFAULT_PARTITIONS", "many")
        def test_wrong(wrong, streamlog_cluster): pass
        def test_right(streamlog_cluster): pass
    """)
    result = run(pytester)
    result.assert_outcomes(passed=1, errors=1)
    result.stdout.fnmatch_lines(["The streamlog cluster did not start*", "*error:*'many'*"])


@pytest.mark.quick
def test_the_plugin_loads_nothing_until_a_fixture_is_used(pytester):
    pytester.makepyfile("""
        import sys
        def test_modules():
            loaded = [name for name in sys.modules if name.startswith(("streamlog.", "grpc"))]
            assert all("streamlog.tools.testing.plugin".startswith(name) for name in loaded)
    """)
    run(pytester).assert_outcomes(passed=1)


def test_messaging_clients_leave_nothing_for_the_next_test(pytester):
    pytester.makepyfile(r"""
import socket, pika, pytest

@pytest.mark.filterwarnings("ignore:BlockingConnection")
@pytest.mark.parametrize("kind", ["fanout", "direct"])
def test_it(streamlog_cluster, kind):
    with socket.create_connection(streamlog_cluster.mqtt_address) as device:
        device.sendall(b"\x10\x0d\0\4MQTT\4\0\0\0\0\1d")
        assert device.recv(4) == b"\x20\2\0\0", "no session is present"
    with socket.create_connection(streamlog_cluster.stomp_address) as script:
        script.sendall(b"CONNECT\n\n\0")
        assert script.recv(9) == b"CONNECTED"
    with socket.create_connection(streamlog_cluster.redis_url.removeprefix("redis://").split(":")) as cli:
        cli.sendall(b"PING\n")
        assert cli.recv(5) == b"+PONG"
    with socket.create_connection(streamlog_cluster.nats_url.removeprefix("nats://").split(":")) as cli:
        assert cli.recv(4) == b"INFO"
    queue = {"Name": "orders", "Properties": {"RequiresSession": kind == "direct"}}
    streamlog_cluster.apply_servicebus({"UserConfig": {"Namespaces": [{"Queues": [queue]}]}})
    endpoint = streamlog_cluster.servicebus_connection_string.partition(";")[0]
    socket.create_connection(endpoint.removeprefix("Endpoint=sb://").split(":")).close()
    url = f"{streamlog_cluster.amqp_url}?stack_timeout=100"
    with pika.BlockingConnection(pika.URLParameters(url)) as connection:
        channel = connection.channel()
        channel.queue_declare("orders", passive=True)
        channel.exchange_declare("events", kind)
        channel.queue_declare("jobs", durable=True)
        streamlog_cluster.reset()
        with pytest.raises(pika.exceptions.ChannelClosedByBroker, match="404"):
            channel.queue_declare("jobs", passive=True)
""")
    run(pytester).assert_outcomes(passed=2)
