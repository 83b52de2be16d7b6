"""A defect in background work ends a real node with a log line. One in a request does not."""

import subprocess
import sys

import grpc
import pytest

from tests.support.processes.node_processes import WAIT_SECONDS, nodes

PRELUDE = """
import asyncio, runpy, sys, threading
def broken(*_): raise KeyError("planted")
async def broken_later(*_): broken()
async def hanging(*_): await asyncio.Event().wait()
"""
RUN_THE_NODE = """
sys.argv = sys.argv[1:]
runpy.run_path(sys.argv[0], run_name="__main__")
"""
DEFECTS = {
    "journal": "from streamlog.adapters.disk.syscalls import LinuxCalls as C; C.write_durable = broken",
    "timer": """from replication.multiraft.liveness import FailureDetector as C
def first(self, beat=C._on_heartbeat_timer): C._on_heartbeat_timer = broken; beat(self)
C._on_heartbeat_timer = first""",
    "thread": "from streamlog.adapters.identity.audit_file import AuditFile as C; C._flush = broken",
    "owned task": "from streamlog.groups import groups; groups.run_periodically = broken_later",
    "certificates": "from streamlog.adapters.tls.certificates import NodeCertificates as C; C.reload = broken_later",
}


def start_with(node, defect):
    """Start the node in an interpreter that first runs the given code."""
    program = f"{PRELUDE}{defect}{RUN_THE_NODE}"
    with node.log.open("ab") as log:
        node.process = subprocess.Popen(
            [sys.executable, "-c", program, *node.command()[2:]], stdout=log, stderr=log
        )
    return node.process


@pytest.mark.parametrize("place", DEFECTS)
def test_a_defect_in_the_background_ends_the_node_with_its_traceback(tmp_path, place):
    with nodes(tmp_path, 1, f"--audit-file={tmp_path / 'audit'}") as (node,):
        assert start_with(node, DEFECTS[place]).wait(WAIT_SECONDS) == 1
        (failed,) = [each for each in node.logged() if each["event"] == "node_failed"]
        assert "planted" in failed["reason"]
        assert "in broken" in failed["exception"]


def test_a_failed_node_ends_even_if_its_stop_hangs(tmp_path):
    hanging_stop = """
from streamlog.node.node import StreamlogNode; StreamlogNode.stop = hanging
from streamlog.cli.node import server; server.STOP_AFTER_FAILURE_S = 0.1"""
    with nodes(tmp_path, 1) as (node,):
        assert start_with(node, DEFECTS["certificates"] + hanging_stop).wait(WAIT_SECONDS) == 1
        assert {"node_failed", "node_stop_timed_out"} <= {*node.events()}


def test_a_defect_in_one_request_does_not_end_the_node(tmp_path):
    defect = "from streamlog.protocols.native.admin.topics import TopicService as C; C.list_topics = broken_later"
    with nodes(tmp_path, 1) as (node,):
        start_with(node, defect)
        node.until_healthy()
        with pytest.raises(grpc.RpcError) as refusal:
            node.topics()
        assert refusal.value.code() is grpc.StatusCode.INTERNAL
        assert node.create_topic("orders", 1, 1).name == "orders"
        assert node.stop() == 0
