"""The parts that all suites share which compare streamlog with another message broker.

A suite's `broker` fixture is parametrized with the names of the other broker and of streamlog.
"""

import asyncio
import os
import shutil
import signal
import subprocess
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path

from benchmarks.peers import peer
from streamlog.tools import local_cluster
from streamlog.tools.local_cluster import LocalCluster
from tests.support.patience import PATIENCE_S

ROOT = Path(__file__).parents[2]
STREAMLOG = "streamlog"
WAIT_S = float(os.environ.get("BROKER_WAIT_S", PATIENCE_S))
"""How long a scenario waits for an event that it expects."""
PATIENT = {"STREAMLOG_ELECTION_TIMEOUT_MS": "2000", "STREAMLOG_LEADER_RETURN_MS": "0"}
"""A queue pauses for seconds when its leader changes, which short TTLs would notice."""
local_cluster.START_TIMEOUT_S = peer.READY_WITHIN_S = 300


@contextmanager
def running_streamlog(directory, nodes=3, **options):
    """Yield a started LocalCluster whose leaders stay where they are on a busy machine."""
    cluster = LocalCluster(directory, nodes, defaults=PATIENT, **options)
    try:
        asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


@contextmanager
def running_peer(server):
    """Run one of the servers in benchmarks/peers during the block."""
    try:
        asyncio.run(server.start())
        yield server
    finally:
        server.stop()


@contextmanager
def background(command, **options):
    """Run a command during the block, and then kill it together with its children."""
    with subprocess.Popen(command, cwd=ROOT, start_new_session=True, **options) as process:
        try:
            yield process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def unpack_debian_packages(directory, *names):
    """Unpack packages into a directory, unless it exists. Installing them would start servers."""
    if directory.exists():
        return
    peer.require("apt-get", "Debian 12")
    directory.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=directory.parent) as scratch:
        subprocess.run(["apt-get", "download", "-qq", *names], cwd=scratch, check=True)
        for package in Path(scratch).glob("*.deb"):
            subprocess.run(["dpkg", "-x", package, "files"], cwd=scratch, check=True)
        Path(scratch, "files").rename(directory)


def install_node_program(source, directory):
    """Copy a Node.js program into a directory, install its locked packages, and return the copy."""
    peer.require("npm", "Node.js with npm")
    shutil.copytree(source, directory, dirs_exist_ok=True)
    install = ["npm", "ci", "--silent", "--ignore-scripts", "--no-audit", "--no-fund"]
    subprocess.run(install, cwd=directory, check=True)
    return directory
