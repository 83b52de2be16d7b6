"""Starts a node and a gateway in a directory, and runs pytest with further arguments against them.

`test_moto.py` runs this in namespaces of its own, whose end is the end of all three.
"""

import asyncio
import subprocess
import sys
from pathlib import Path

from streamlog.tools import local_cluster
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.isolated import require_isolation
from tests.support.processes.sqs_gateway import aws_variables, gateway

URL = "http://localhost:5000"
"""The suite compares URLs with this."""


def main(directory, source, arguments):
    require_isolation()
    local_cluster.START_TIMEOUT_S = 300
    cluster = LocalCluster(directory, 1)
    asyncio.run(cluster.start())
    variables = aws_variables(URL) | {
        "TEST_SERVER_MODE": "true",
        "TEST_SERVER_MODE_ENDPOINT": URL,
        "MOTO_CALL_RESET_API": "false",
        "PYTEST_ADDOPTS": "",
        "PYTHONPATH": str(Path(__file__).parent),
    }
    with gateway(cluster.bootstrap, "--no-signatures", listen="127.0.0.1:5000"):
        command = [sys.executable, "-m", "pytest", "-p", "moto_reset", *arguments]
        subprocess.run(command, cwd=source, env=variables, check=False)


if __name__ == "__main__":
    main(Path(sys.argv[1]), sys.argv[2], sys.argv[3:])
