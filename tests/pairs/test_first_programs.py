"""The first program of each of these pages runs unchanged against `streamlog dev`."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.brokers import background
from tests.support.patience import wait_until
from tests.support.processes.isolated import require_isolation
from tests.support.processes.node_processes import WAIT_SECONDS

PAGES = Path(__file__).parents[2] / "docs" / "developers"
STREAMLOG = Path(sys.executable).with_name("streamlog")


@pytest.fixture(scope="module")
def dev(tmp_path_factory):
    """The isolated network leaves the default ports free."""
    require_isolation()
    log = (directory := tmp_path_factory.mktemp("dev")) / "log"
    command = [STREAMLOG, "dev", "--nodes=1", "--protocols=all", f"--data-dir={directory}/data"]
    with log.open("w") as output, background(command, stdout=output) as process:
        wait_until(lambda: "Ctrl-C" in log.read_text())
        yield
        process.terminate()
        process.wait(WAIT_SECONDS)


def run(*command):
    env = {**os.environ, "PUBSUB_EMULATOR_HOST": "127.0.0.1:8085"}
    return subprocess.check_output(command, env=env, text=True, timeout=WAIT_SECONDS)


@pytest.mark.usefixtures("dev")
@pytest.mark.parametrize(
    ("name", "printed"),
    [("pubsub", "2 x tea"), ("nats", "Hello, Ada"), ("service-bus", "1 two apples")],
)
def test_the_first_program_of_a_page(tmp_path, name, printed):
    blocks = re.findall(r"(?ms)^```(\w+)\n(.*?)^```", (PAGES / f"{name}-clients.md").read_text())
    first = dict(reversed(blocks))
    if "json" in first:
        (config := tmp_path / "Config.json").write_text(first["json"])
        run(STREAMLOG, "servicebus", "apply", config)
    assert printed in run(sys.executable, "-c", first["python"])
