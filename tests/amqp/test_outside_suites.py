"""The integration tests of amqp091-go and kombu, unchanged, in a network that has only loopback."""

import asyncio
import re
import subprocess
import sys
import tarfile
from importlib.metadata import version
from pathlib import Path

import pytest

from benchmarks.peers.peer import require
from benchmarks.peers.rabbitmq import install_server
from tests.amqp.brokers import BROKERS
from tests.amqp.programs import CLIENTS
from tests.support.brokers import ROOT
from tests.support.processes.isolated import ISOLATED

pytestmark = pytest.mark.exhaustive
GO_PACKAGE = "github.com/rabbitmq/amqp091-go"
GO_EXCLUDED = {
    "recovery_test.go": "Its tests close connections through RabbitMQ's management API.",
    "TestConnection_Close_WhenMemoryAlarmIsActive": "It raises the alarm with rabbitmqctl.",
}
"""The files and tests that run against neither broker, with the reason."""


@pytest.fixture(params=BROKERS)
def run_isolated(request, tmp_path):
    """Return a function that runs a command in a directory, and returns its output."""
    require("ip", "iproute2")
    asyncio.run(install_server())

    def run(source, *command):
        wrapper = [*ISOLATED, sys.executable, "-m", "tests.amqp.isolated", request.param, tmp_path]
        with (log := tmp_path / "output").open("w") as file:
            subprocess.call([*wrapper, source, *command], cwd=ROOT, stdout=file, timeout=1_800)
        print(output := log.read_text(errors="replace"))
        return output

    return run


def test_amqp091_go(run_isolated, tmp_path):
    def go(*arguments):
        command = ["go", *arguments, GO_PACKAGE]
        return subprocess.check_output(command, cwd=CLIENTS / "amqp091-go", text=True).strip()

    require("go", "Go")
    go("test", "-c", "-vet=off", "-tags=integration", "-o", program := tmp_path / "suite")
    source = Path(go("list", "-f", "{{.Dir}}"))
    names = [
        name
        for file in source.glob("*_test.go")
        if file.name not in GO_EXCLUDED and "//go:build integration" in file.read_text()
        for name in re.findall(r"(?m)^func (Test\w+)\(t ", file.read_text())
        if name not in GO_EXCLUDED
    ]
    output = run_isolated(source, program, "-test.v", f"-test.run=^({'|'.join(names)})$")
    assert [name for name in names if f"--- PASS: {name} " not in output] == []
    assert len(names) == 76


def test_kombu(run_isolated, tmp_path):
    name = f"kombu-{version('kombu')}"
    with tarfile.open(ROOT / "var" / "amqp" / f"{name}.tar.gz") as archive:
        archive.extractall(tmp_path, filter="data")
    # Without this plugin, the suite cannot repeat a test that fails.
    options = ["-q", "--tb=short", "--disable-warnings", "-p", "no:rerunfailures"]
    command = [sys.executable, "-m", "pytest", *options, "t/integration/test_py_amqp.py"]
    summary = run_isolated(tmp_path / name, *command).splitlines()[-1]
    assert re.match(r"51 passed(, \d+ warnings)? in ", summary), summary
