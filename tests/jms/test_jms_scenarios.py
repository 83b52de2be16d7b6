"""Runs the scenarios in java/ and go/, which state their own expectations."""

import re
import subprocess

import pytest

from tests.jms.programs import GO_SCENARIOS, SOURCES, scenarios_of
from tests.support.brokers import WAIT_S

CLASSES = "Messages", "Queues", "Topics", "Temporary", "Transactions", "Spring", "Differences"
GO_TESTS = re.findall(r"func Test(\w+)", (SOURCES / "go" / "scenarios_test.go").read_text())


@pytest.mark.parametrize("scenario", scenarios_of(*CLASSES))
def test_qpid(jvm, broker, scenario):
    jvm.run(scenario, broker)


@pytest.mark.parametrize("scenario", scenarios_of("Security"))
def test_qpid_over_tls(jvm, secured, scenario):
    jvm.run(scenario, secured)


@pytest.mark.exhaustive
@pytest.mark.parametrize("scenario", scenarios_of("Endurance"))
def test_qpid_for_longer(jvm, broker, scenario):
    jvm.run(scenario, broker)


@pytest.mark.parametrize("scenario", GO_TESTS)
def test_go_amqp(broker, scenario):
    options = f"-test.run=^Test{scenario}$", f"-wait={WAIT_S}s", f"-broker={broker.name}"
    command = [GO_SCENARIOS, *options, *broker.urls]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    assert result.stdout == "PASS\n", result.stdout + result.stderr
