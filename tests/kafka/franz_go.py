"""Starts nodes in a directory and runs a command with their addresses in kgo's variables.

`test_franz_go.py` runs this in namespaces of its own, whose end is the end of the nodes.
"""

import asyncio
import os
import secrets
import subprocess
import sys
from pathlib import Path

from streamlog.tools import local_cluster
from streamlog.tools.local_cluster import LocalCluster
from tests.support.processes.isolated import require_isolation


def started(directory, nodes):
    cluster = LocalCluster(directory, nodes, kafka=True)
    asyncio.run(cluster.start())
    return cluster


def main(directory, command):
    require_isolation()
    local_cluster.START_TIMEOUT_S = 300
    # An election in the middle of a test would make it miss its short deadlines.
    os.environ.update(STREAMLOG_ELECTION_TIMEOUT_MS="2000", STREAMLOG_LEADER_RETURN_MS="0")
    three = started(directory / "open", 3)
    password, file = secrets.token_hex(16), directory / "password"
    file.touch(0o600)
    file.write_text(password)
    os.environ.update(STREAMLOG_AUTHENTICATION="required", STREAMLOG_ADMIN_PASSWORD_FILE=str(file))
    closed = started(directory / "closed", 1)
    os.environ.update(
        KGO_SEEDS=three.kafka_bootstrap,
        KGO_TEST_SCRAM_SEEDS=closed.kafka_bootstrap,
        KGO_TEST_SCRAM=f"admin:{password}",
    )
    return subprocess.call(command)


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), sys.argv[2:]))
