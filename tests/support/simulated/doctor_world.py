"""Real nodes in virtual time, the doctor, and an operator who types what it proposes."""

from __future__ import annotations

import random
import re
import shlex
from typing import Any
from unittest import mock

from jepsen_like.sim.clients.client_adapter import client_environment
from jepsen_like.sim.ports.clock import SimClock
from streamlog.cli import remote
from streamlog.cli.target import TargetCluster
from streamlog.client import Client
from streamlog.tools.doctor import Finding, diagnose
from tests.support.command_trees import command_tree, invoke_command
from tests.support.simulated.node_world import NodeWorld


class DoctorWorld(NodeWorld):
    """With the topic `orders`: one partition, on all nodes."""

    replication_factor_max = 7

    def __init__(self, nodes=3, **settings):
        super().__init__(nodes=nodes, **settings)
        environment = client_environment(self.network, SimClock(self.loop), random.Random(1))
        self.connection: dict[str, Any] = {
            "bootstrap": self.cluster.addresses,
            "environment": environment,
        }
        self.client = Client(**self.connection)
        self.admin = self.client.admin()
        factor = min(nodes, self.replication_factor_max)
        self.complete(self.admin.create_topic("orders", partitions=1, replication_factor=factor))
        self.run(1)
        self._tasks = []

    def start(self, work) -> None:
        """Run a coroutine, such as a consumer, until the cluster is disposed of."""
        self._tasks.append(self.loop.create_task(work))

    def write(self, count=1, topic="orders", value=b"x", **options) -> list[int]:
        """Returns the offsets."""

        async def work():
            async with self.client.producer(delivery_timeout_ms=15_000) as producer:
                return [(await producer.send(topic, value, **options)).offset for _ in range(count)]

        return self.complete(work())

    def findings(self) -> list[Finding]:
        return self.complete(diagnose(self.client))

    def finds(self, *checks: str) -> list[Finding]:
        """Wait until the doctor finds just these, in this order."""
        for _ in range(60):
            found = self.findings()
            if tuple(each.check for each in found) == checks:
                return found
            self.run(1)
        raise AssertionError(f"wanted {checks}, found {[each.problem for each in found]}")

    def type(self, line: str, exit_code: int = 0) -> str:
        """Run a command line against these nodes; what it printed."""
        program, *words = shlex.split(line)
        assert program == "streamlog"
        with (
            mock.patch.object(remote, "_run_event_loop", lambda work, *_: self.complete(work)),
            mock.patch.object(remote, "_check_reachable", mock.AsyncMock()),
            mock.patch.object(TargetCluster, "client_arguments", return_value=self.connection),
        ):
            done = invoke_command(command_tree(*words[:1]), words, catch_exceptions=False)
        assert done.exit_code == exit_code, done.output
        return done.output

    def follow(self, finding: Finding, command: str, more: str = "", **filled) -> str:
        """Run a command that a remedy names, with `more` options and its placeholders `filled`."""
        (line,) = re.findall(rf"streamlog {command}(?:[^.,;()]|\.(?=\S))*", finding.remedy)
        words = [str(filled.get(word, word)) for word in line.split()]
        return self.type(" ".join([*words, more]))

    def dispose(self) -> None:
        for task in self._tasks:
            task.cancel()
            self.wait(task.done)
        self.complete(self.client.close(0))
        super().dispose()
