"""The system tests that Google runs against its own service pass unchanged against the gateway."""

import os
import re
import subprocess
import sys

import pytest

from tests.pubsub.install import SYSTEM_TESTS
from tests.support.brokers import ROOT
from tests.support.processes.pubsub_gateway import gateway

EXCLUDED = {
    "[rest or -rest": "The gateway has no REST API, and the client cannot use REST with an emulator.",
    "iam_policy": "The gateway refuses IAM calls, because the cluster's ACLs grant permissions.",
    "TestBasicRBAC": "These tests need the key files of service accounts in Google's own CI.",
}
"""The tests that do not run, as expressions for pytest's -k, each with the reason."""
TIMED = (
    "large_messages or subscribe_to_messages or no_deadline_error"
    " or pull_ack_deadline or pull_max_messages or blocking_shutdown"
)
"""These tests sleep for up to a minute, or have time limits that a busy machine may miss."""


@pytest.mark.parametrize(
    ("selection", "workers", "count"),
    [
        pytest.param(f"not ({TIMED})", 0, 7, id="untimed"),
        pytest.param(TIMED, 3, 7, id="timed", marks=pytest.mark.exhaustive),
    ],
)
def test_googles_system_tests(cluster, selection, workers, count):
    command = [
        *(sys.executable, "-m", "pytest", str(SYSTEM_TESTS), "-q", "--tb=short"),
        *("-c", os.devnull, f"--rootdir={SYSTEM_TESTS.parent}", f"--numprocesses={workers}"),
        "--import-mode=importlib",  # Google's package is named `tests`, as ours is.
        # With the plugin `flaky`, some tests would get five attempts.
        *("-p", "tests.pubsub.dummy_credentials", "-p", "no:flaky", "-p", "no:asyncio"),
        *("-k", f"({selection}) and not ({' or '.join(EXCLUDED)})"),
    ]
    with gateway(cluster.bootstrap) as served:
        environment = os.environ | {"PUBSUB_EMULATOR_HOST": served.address}
        result = subprocess.run(
            command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, timeout=600, check=False
        )
        print(output := result.stdout.decode())
    assert result.returncode == 0
    assert re.search(rf"(?m)^{count} passed", output)
