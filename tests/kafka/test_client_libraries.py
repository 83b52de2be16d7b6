"""kafka-python, kafkajs, kafka-go and sarama on three real nodes, with their default settings.

`clients/` has a program for each library. All take the same commands:

    produce BOOTSTRAP TOPIC VALUE...   stores the values
    consume BOOTSTRAP TOPIC GROUP      prints values, from the earliest on, until its input ends

If the variable PASSWORD is set, they use TLS and log in as "admin" with it.
"""

import asyncio
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager
from pathlib import Path
from uuid import uuid4

import pytest

from benchmarks.peers.peer import require
from streamlog.cli.node.dev import KAFKA_LIKE_DEFAULTS
from streamlog.client import GroupUnknown, Quota
from streamlog.client.sync import Client
from streamlog.tools.local_cluster import LocalCluster

CLIENTS = Path(__file__).with_name("clients")
PATIENCE_S = 180


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    """They are set up as `streamlog dev` does it."""
    cluster = LocalCluster(
        tmp_path_factory.mktemp("dev"), 3, kafka=True, defaults=KAFKA_LIKE_DEFAULTS
    )
    try:
        asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


@pytest.fixture(scope="module")
def native(nodes):
    with Client(nodes.bootstrap) as client:
        yield client


@pytest.fixture(scope="module")
def go_program(tmp_path_factory):
    require("go", "Go 1.26")
    program = tmp_path_factory.mktemp("go") / "clients"
    subprocess.run(["go", "build", "-o", program, "."], cwd=CLIENTS / "go", check=True)
    return program


@pytest.fixture(scope="module")
def kafkajs_program(tmp_path_factory):
    require("npm", "Node.js with npm")
    directory = shutil.copytree(CLIENTS / "kafkajs", tmp_path_factory.mktemp("npm") / "kafkajs")
    install = ["npm", "ci", "--silent", "--ignore-scripts", "--no-audit", "--no-fund"]
    subprocess.run(install, cwd=directory, check=True)
    return directory / "client.js"


class Library:
    """The program of one library. Its topic and its group have the same new name."""

    def __init__(self, program, bootstrap, directory):
        self._program, self._bootstrap, self._directory = program, bootstrap, directory
        self.name = f"test-{uuid4().hex}"

    def _command(self, command, *arguments):
        return [*self._program, command, self._bootstrap, self.name, *arguments]

    def run(self, *command):
        done = subprocess.run(
            self._command(*command), capture_output=True, text=True, timeout=PATIENCE_S, check=False
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.split()

    @contextmanager
    def member(self):
        """Provide a function that returns the values so far. The member must leave without error."""
        path = self._directory / uuid4().hex
        with (
            path.open("w") as output,
            subprocess.Popen(
                self._command("consume", self.name), stdin=subprocess.PIPE, stdout=output
            ) as process,
        ):

            def values():
                assert process.poll() in (None, 0), "the member has crashed"
                return path.read_text().split()

            try:
                yield values
                process.communicate(timeout=PATIENCE_S)
                assert process.returncode == 0
            finally:
                process.kill()


@pytest.fixture(params=["kafka-python", "kafkajs", "kafka-go", "sarama"])
def program(request):
    if request.param == "kafka-python":
        return [sys.executable, CLIENTS / "kafka_python.py"]
    if request.param == "kafkajs":
        return ["node", request.getfixturevalue("kafkajs_program")]
    return [request.getfixturevalue("go_program"), request.param]


@pytest.fixture
def library(program, nodes, tmp_path):
    return Library(program, nodes.kafka_bootstrap, tmp_path)


def until(condition):
    end_s = time.monotonic() + PATIENCE_S
    while not condition():
        assert time.monotonic() < end_s, "the condition never held"
        time.sleep(0.1)


def described(native, name):
    """Return the number of partitions that each member owns, and the group's lag."""
    try:
        group = native.admin().describe_group(name)
    except GroupUnknown:
        return [], None
    return [len(each.assigned) for each in group.members], group.lag_records


def test_the_quick_start_works_without_creating_the_topic(library, native):
    library.run("produce", "a", "b", "c")
    assert sorted(each.value for each in native.read(library.name)) == [b"a", b"b", b"c"]
    with library.member() as values:
        until(lambda: sorted(values()) == ["a", "b", "c"])
    assert described(native, library.name) == ([], 0)


def test_a_group_shares_its_partitions_and_hands_them_back(library, native):
    name = library.name
    native.admin().create_topic(name, partitions=4)

    def write(prefix):
        with native.producer() as producer:
            for number in range(4):
                producer.send(name, f"{prefix}{number}".encode(), partition=number)

    with library.member() as first:
        write("a")
        until(lambda: described(native, name) == ([4], 0) and len(first()) == 4)
        with library.member() as second:
            until(lambda: described(native, name)[0] == [2, 2])
            write("b")
            until(lambda: len(first()) == 6 and len(second()) == 2)
            until(lambda: described(native, name) == ([2, 2], 0))
        until(lambda: described(native, name)[0] == [4])
        write("c")
        until(lambda: len(first()) == 10)
    assert sorted(first() + second()) == [f"{prefix}{n}" for prefix in "abc" for n in range(4)]


def trimmed(native, name):
    """Create a topic whose group stands at a deleted record. Return where the log starts."""
    native.admin().create_topic(name, partitions=1)
    with native.producer() as producer:
        _, gone, kept = (producer.send(name, each).offset for each in (b"read", b"gone", b"kept"))
    native.admin().reset_group_offsets(name, {(name, 0): gone}, create=True)
    native.admin().trim({(name, 0): kept})
    return kept


def test_a_group_recovers_when_its_committed_offset_was_deleted(library, native):
    name = library.name
    trimmed(native, name)
    with library.member() as values:
        until(lambda: values() == ["kept"])
    assert described(native, name) == ([], 0)


@pytest.mark.parametrize("program", ["kafkajs"], indirect=True)
def test_kafkajs_resets_a_group_to_the_earliest_offset(library, native):
    """It commits -2, and reads that back to learn which end of the log was meant."""
    start = trimmed(native, library.name)
    assert library.run("rewind", library.name) == [str(start)]


def test_a_quota_slows_a_client_down_and_does_it_no_harm(program, secured, tmp_path, monkeypatch):
    monkeypatch.setenv("PASSWORD", secured.password_file.read_text().strip())
    for variable in ("SSL_CERT_FILE", "NODE_EXTRA_CA_CERTS"):
        monkeypatch.setenv(variable, str(secured.ca_file))
    library = Library(program, secured.kafka_bootstrap, tmp_path)
    sent = [letter * 12_000 for letter in "abcd"]
    with Client(secured.bootstrap, security=secured.security) as native:
        native.admin().create_topic(library.name, partitions=1)
        native.admin().alter_access(put=[Quota("admin", 2_000, 2_000)])
        began_s = time.monotonic()
        library.run("produce", *sent[:2])
        library.run("produce", *sent[2:])
        assert time.monotonic() - began_s > 10
        began_s = time.monotonic()
        with library.member() as values:
            until(values)
            epoch = native.admin().describe_group(library.name).epoch
            until(lambda: len(values()) >= len(sent))
            assert native.admin().describe_group(library.name).epoch == epoch
        assert time.monotonic() - began_s > 10
        assert values() == sent
        native.admin().alter_access(remove=[Quota("admin")])
